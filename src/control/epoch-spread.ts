/**
 * Waits until all primaries have adopted the current topology. A commit only proves that a majority of the voters has a
 * change, so a primary may still be serving under the old settings.
 */

import type { Clock } from '../kernel/clock.ts'
import { CacheError } from '../kernel/errors.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import * as is from '../kernel/shapes.ts'
import { type Backoff, backoffMs } from '../kernel/timing/backoff.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import { isUp, type Topology } from '../topology/topology.ts'
import type { NodeCalls } from './node-calls.ts'

export interface EpochSpreadPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly calls: NodeCalls
  topology(): Topology | undefined
}

/** The topic of the call that asks a node for its epoch. */
const EPOCH_TOPIC = { name: 'epoch', request: {}, reply: { epoch: is.count } }
/** The timeout of the call doubles with each attempt. */
const CALL_TIMEOUTS: Backoff = { firstMs: 500, maxMs: 2000 }
const RETRY_MS = 50
/** The longest wait. It is below the default timeout of an admin call, so that the caller gets the reason. */
const WAIT_MAX_MS = 4000

export class EpochSpread {
  readonly #ports: EpochSpreadPorts

  constructor(ports: EpochSpreadPorts) {
    this.#ports = ports
    ports.calls.serve(EPOCH_TOPIC, async () => ({ epoch: ports.topology()?.epoch ?? 0 }))
  }

  /**
   * Waits until every primary has adopted the present epoch. A node that becomes primary afterwards need not be asked,
   * because it gets that role through an even later topology.
   * @throws CacheError UNAVAILABLE if a primary is neither reached nor replaced in time
   */
  async reachPrimaries(): Promise<void> {
    const { clock, scheduler, calls, topology } = this.#ports
    const wantedEpoch = topology()?.epoch ?? 0
    const deadlineMs = clock.monotonicMs() + WAIT_MAX_MS
    const upToDateNodes = new Set<string>()
    const laggingPrimaries = (): string[] =>
      primariesOf(topology()).filter((nodeId) => !upToDateNodes.has(nodeId))
    const ask = async (nodeId: string, timeoutMs: number): Promise<void> => {
      const reply = await calls.call(nodeId, EPOCH_TOPIC, {}, { timeoutMs })
      if (reply.epoch >= wantedEpoch) upToDateNodes.add(nodeId)
    }
    for (let attempt = 0; ; attempt++) {
      const leftMs = Math.max(CALL_TIMEOUTS.firstMs, deadlineMs - clock.monotonicMs())
      const timeoutMs = Math.min(leftMs, backoffMs(CALL_TIMEOUTS, attempt))
      await Promise.allSettled(laggingPrimaries().map((nodeId) => ask(nodeId, timeoutMs)))
      const laggingIds = laggingPrimaries()
      if (laggingIds.length === 0) return
      if (clock.monotonicMs() >= deadlineMs)
        throw new CacheError(
          'UNAVAILABLE',
          `the change is made, but ${laggingIds.join(', ')} may not know of it yet: see \`ringcache cluster check\`, and run this again`,
        )
      await sleep(scheduler, RETRY_MS)
    }
  }
}

function primariesOf(topology: Topology | undefined): string[] {
  const primaries = new Set(topology?.partitions.map(({ primary }) => primary))
  return (topology?.nodes ?? []).flatMap(({ nodeId, state }, index) =>
    primaries.has(index) && isUp(state) ? [nodeId] : [],
  )
}
