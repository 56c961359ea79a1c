/**
 * Lets subscribers follow a partition to its next primary without missing a message
 * (docs/internals/features/messages.md, R171).
 *
 * ```
 * held ─► open ─► ended ─► subscribers have moved
 * ```
 *
 * A new primary holds publications back until the previous one answers that its subscribers have moved. That wait only
 * avoids gaps, and may end at any time. Whether there was a gap follows from the epochs in the signals.
 *
 * Invariant: `Lead.earlierEpoch` is never below an epoch in which an earlier primary has passed a message on.
 */

import type { NodeCalls } from '../../control/node-calls.ts'
import type { Clock } from '../../kernel/clock.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import * as is from '../../kernel/shapes.ts'
import type { Replicator } from '../../replication/replicator.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { Signal } from '../../wire/messages.ts'

export interface SubscriberHandoverPorts {
  readonly replicator: Replicator
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly calls: NodeCalls | undefined
  /** Sends a signal to the partition's subscriptions that take part in handovers, and returns them. */
  signal(replica: Replica, signal: number, epoch: number): readonly object[]
  /** The partition is no longer held, because it has opened or its lead has ended. */
  released(replica: Replica): void
}

/** The call between nodes. `leads` lists partitions with the epochs from which the caller leads them. */
const TOPIC = { name: 'subscribers', request: { leads: is.pairs }, reply: { epochs: is.listOf(is.number) } }
const WAIT_MS_MAX = 2000
const LEADS_PER_CALL = 4096

/** One period in which this node leads a partition. */
class Lead {
  readonly replica: Replica
  readonly firstEpoch: number
  /** The last epoch in which an earlier primary may have passed a message on. */
  earlierEpoch: number
  /** Whether the answer of the previous primary is awaited. */
  isHeld = false
  opensAtMs = Number.POSITIVE_INFINITY
  end: { readonly epoch: number; readonly wasOpen: boolean; readonly subscriptions: Set<object> } | undefined
  timer: Timer | undefined
  /** Resolves once the lead has ended, and its subscribers and those of earlier primaries have moved. */
  readonly finished: PromiseWithResolvers<void> = Promise.withResolvers()

  constructor(replica: Replica, firstEpoch: number) {
    this.replica = replica
    this.firstEpoch = firstEpoch
    this.earlierEpoch = firstEpoch - 1
  }
}

export class SubscriberHandover {
  readonly #ports: SubscriberHandoverPorts
  /** The latest lead of each partition. */
  readonly #leads = new Map<number, Lead>()
  /** The leads that have ended, and are not finished. */
  readonly #ending = new Set<Lead>()
  /** The leads that began in this turn, by the id of the previous primary. */
  readonly #toAsk = new Map<string, Lead[]>()

  constructor(ports: SubscriberHandoverPorts) {
    this.#ports = ports
    ports.calls?.serve(TOPIC, async ({ leads }, signal) => {
      const aborted = new Promise<number[]>((resolve) => signal.addEventListener('abort', () => resolve([])))
      return {
        epochs: await Promise.race([aborted, Promise.all(leads.map((lead) => this.#answer(...lead)))]),
      }
    })
  }

  /** Whether subscribers are still moving away from this node. */
  get isBusy(): boolean {
    return this.#ending.size > 0
  }

  isHeld(partition: number): boolean {
    const lead = this.#leads.get(partition)
    return lead?.isHeld === true && lead.end === undefined
  }

  /** Opens a held partition after this time at the latest. */
  openWithin(partition: number, ms: number): void {
    const lead = this.#leads.get(partition)
    const dueMs = this.#ports.clock.monotonicMs() + ms
    if (lead === undefined || lead.opensAtMs <= dueMs) return
    lead.opensAtMs = dueMs
    lead.timer?.cancel()
    lead.timer = this.#ports.scheduler.after(ms, () => this.#release(lead))
  }

  leadBegan(replica: Replica, formerPrimary: NodeIndex): void {
    const { replicator, scheduler } = this.#ports
    const lead = new Lead(replica, replica.partitionEpoch)
    this.#leads.set(replica.partition, lead)
    const nodeId = replicator.topology?.nodes[formerPrimary]?.nodeId
    if (!nodeId || replicator.isHung(nodeId)) return
    lead.isHeld = true
    if (this.#toAsk.get(nodeId)?.push(lead) !== undefined) return
    const leads = [lead]
    this.#toAsk.set(nodeId, leads)
    scheduler.endOfTurn(() => {
      this.#toAsk.delete(nodeId)
      while (leads.length > 0) void this.#ask(nodeId, leads.splice(0, LEADS_PER_CALL))
    })
  }

  leadEnds(replica: Replica): void {
    const { scheduler, signal, released } = this.#ports
    const lead = this.#leadOf(replica)
    const epoch = replica.partitionEpoch
    const hasServed = replica.role === 'primary'
    const subscriptions = new Set(hasServed ? signal(replica, Signal.ended, epoch) : [])
    lead.end = { epoch, wasOpen: hasServed && !lead.isHeld, subscriptions }
    lead.timer?.cancel()
    lead.timer = scheduler.after(WAIT_MS_MAX, () => this.#finish(lead))
    this.#ending.add(lead)
    if (lead.isHeld) scheduler.endOfTurn(() => released(replica))
    this.#finishIfMoved(lead)
  }

  /** Stops waiting for a subscription in some partitions, or in all of them. */
  moved(subscription: object, partitions?: ReadonlySet<number>): void {
    for (const lead of this.#ending)
      if (partitions?.has(lead.replica.partition) !== false && lead.end?.subscriptions.delete(subscription))
        this.#finishIfMoved(lead)
  }

  close(): void {
    for (const lead of [...this.#leads.values(), ...this.#ending]) {
      lead.isHeld = false
      lead.timer?.cancel()
    }
  }

  /** Returns the running lead. The first primary of a partition has begun without a takeover. */
  #leadOf(replica: Replica): Lead {
    const known = this.#leads.get(replica.partition)
    const lead = known === undefined || known.end !== undefined ? new Lead(replica, 0) : known
    this.#leads.set(replica.partition, lead)
    return lead
  }

  async #ask(nodeId: string, leads: readonly Lead[]): Promise<void> {
    const pairs = leads.map(({ replica, firstEpoch }) => [replica.partition, firstEpoch] as const)
    const reply = await this.#ports.calls
      ?.call(nodeId, TOPIC, { leads: pairs }, { timeoutMs: WAIT_MS_MAX })
      .catch(() => undefined)
    for (const [i, lead] of leads.entries()) {
      lead.earlierEpoch = reply?.epochs[i] ?? lead.earlierEpoch
      this.#release(lead)
    }
  }

  /** Resolves with the caller's `earlierEpoch`. That reaches further back if this node has passed nothing on. */
  async #answer(partition: number, firstEpoch: number): Promise<number> {
    const replica = this.#ports.replicator.replica(partition)
    const lead = replica?.role === 'primary' ? this.#leadOf(replica) : this.#leads.get(partition)
    if (lead === undefined || lead.firstEpoch >= firstEpoch) return firstEpoch - 1
    await lead.finished.promise
    return lead.end?.epoch === firstEpoch - 1 && !lead.end.wasOpen ? lead.earlierEpoch : firstEpoch - 1
  }

  #release(lead: Lead): void {
    if (!lead.isHeld) return
    lead.isHeld = false
    if (lead.end !== undefined) this.#finishIfMoved(lead)
    else if (lead.replica.role === 'primary') {
      lead.timer?.cancel()
      this.#ports.signal(lead.replica, Signal.opened, lead.earlierEpoch)
      this.#ports.released(lead.replica)
    }
  }

  #finishIfMoved(lead: Lead): void {
    if (!lead.isHeld && lead.end?.subscriptions.size === 0) this.#finish(lead)
  }

  #finish(lead: Lead): void {
    lead.timer?.cancel()
    lead.end?.subscriptions.clear()
    this.#ending.delete(lead)
    lead.finished.resolve()
  }
}
