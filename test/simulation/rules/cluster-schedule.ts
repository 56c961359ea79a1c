/**
 * Builds schedules (scripted fault scenarios for safety rules) that run on complete nodes, with consensus, gossip and
 * real clients.
 */

import type { Rule } from '../../../src/kernel/rule-switch.ts'
import { TestCluster, type TestClusterOptions, type TestNode } from '../../../src/testing/test-cluster.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import type { FrameStream, Lane } from '../../../src/wire/transport.ts'
import type { Schedule } from './schedule.ts'

export function clusterSchedule(
  what: string,
  rules: readonly Rule[],
  options: TestClusterOptions,
  act: (cluster: RuleCluster) => Promise<string | undefined>,
): Schedule {
  return {
    what,
    rules,
    run: async (broken) => {
      const cluster = new RuleCluster({
        network: { slowShare: 0 },
        ...options,
        ...(broken === undefined ? {} : { brokenRules: broken }),
      })
      try {
        await cluster.start()
        await cluster.time.advance(2000)
        return await act(cluster)
      } finally {
        cluster.close()
      }
    },
  }
}

export class RuleCluster extends TestCluster {
  /** The most recently opened stream for each combination of machine, kind of stream (lane) and target address. */
  readonly #streams = new Map<string, FrameStream>()

  constructor(options: TestClusterOptions) {
    super(options)
    const dialer = this.network.dialer.bind(this.network)
    this.network.dialer = (host) => ({
      ...dialer(host),
      open: (address, dial, handler) => {
        const stream = dialer(host).open(address, dial, handler)
        this.#streams.set(`${host.name} ${dial.lane} ${address}`, stream)
        return stream
      },
    })
  }

  node(at: number): TestNode {
    return this.nodes[at] as TestNode
  }

  /** The topology as the first node knows it. */
  get record(): Topology {
    return this.node(0).core?.control.topology as Topology
  }

  /** Sends a frame to all other nodes, on the streams that the node `from` has opened. */
  sendAs(from: TestNode, lane: Lane, frame: Uint8Array): void {
    for (const { address } of this.nodes)
      this.#streams.get(`${from.nodeId} ${lane} ${address}`)?.send(frame.slice())
  }

  /**
   * Makes the first node propose a topology change.
   * @returns a description of the failure if the change is not committed in time
   */
  async commits(limitMs = 1000): Promise<string | undefined> {
    const paused = !this.record.ring.paused
    this.node(0).core?.control.propose({ kind: 'RingPaused', paused })
    await this.time.advance(limitMs)
    return this.record.ring.paused === paused ? undefined : 'the topology can not be changed'
  }

  /**
   * Writes to all partitions.
   * @param before runs once the client is connected, before the writes
   * @returns a description of the failure if a write fails
   */
  async serves(before?: () => void): Promise<string | undefined> {
    const cache = await this.connect()
    await this.time.advance(50)
    before?.()
    const writes = await this.run(
      Promise.allSettled(Array.from({ length: 64 }, (_, i) => cache.set(`key-${i}`, i))),
    )
    await this.run(cache.close())
    const failed = writes.find((write) => write.status === 'rejected')
    return failed && `a write failed: ${failed.reason}`
  }
}
