/** Tests when `LogShipping` sends pending log records to each peer. */

import * as fc from 'fast-check'
import { beforeEach, expect, it } from 'vitest'
import type { LogSender, LogSenderParts } from '../../../src/replication/followers/log-sender.ts'
import { LogShipping } from '../../../src/replication/followers/log-shipping.ts'
import { Replica } from '../../../src/replication/state/replicas/replica.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import type { Topology } from '../../../src/topology/topology.ts'

/** A fake `LogSender` for one peer, which records the calls that it gets. */
class Peer {
  readonly calls: string[] = []
  readonly moved = new Set()
  available = true
  linked = true
  lastAckMs = 0
  node = 0
  unansweredSinceMs = Number.POSITIVE_INFINITY
  unflushedSinceMs = Number.POSITIVE_INFINITY
  lastSentMs: number
  readonly #time: VirtualTime

  constructor(time: VirtualTime) {
    this.#time = time
    this.lastSentMs = time.monotonicMs()
  }

  flushUnlessBusy(): void {
    this.#sent('urgent')
  }

  probe(): void {
    this.#sent('probe')
  }

  flush(): void {
    this.#sent('flush')
  }

  stop(): void {
    this.calls.push('stop')
  }

  #sent(what: string): void {
    this.calls.push(what)
    this.unflushedSinceMs = Number.POSITIVE_INFINITY
    this.lastSentMs = this.#time.monotonicMs()
  }
}

let time: VirtualTime
let peers: Peer[]
let shipping: LogShipping
let replica: Replica

/** Builds a topology with only the fields that `LogShipping` reads. */
function topologyOf(...incarnations: string[]): Topology {
  const nodes = incarnations.map((incarnation, i) => ({ nodeId: `node-${i}`, incarnation }))
  return { nodes } as unknown as Topology
}

const calls = (): string[][] => [1, 2].map((node) => peers[node]?.calls.splice(0) ?? [])

beforeEach(() => {
  time = new VirtualTime()
  peers = []
  // `LogShipping` needs only the clock and the scheduler from the dependencies of `LogSender`.
  const parts = { clock: time, scheduler: time } as unknown as LogSenderParts
  shipping = new LogShipping(parts, (node) => {
    const peer = new Peer(time)
    peer.node = node
    peers[node] = peer
    // The cast is needed because `LogSender` has private fields. `LogShipping` uses only the members that `Peer` has.
    return peer as unknown as LogSender
  })
  shipping.adopt(undefined, topologyOf('a', 'b', 'c'), 0)
  replica = new Replica(0, 4, 0, 0, [0, 1, 2])
})

it('a primary sends a write to a quorum at the end of the event-loop turn, and to other followers within 4 ms', async () => {
  shipping.flushLater()
  shipping.flushFor(replica, 'quorum')
  await time.advance(1)
  expect(calls()).toEqual([['urgent'], []])
  await time.advance(4)
  expect(calls()).toEqual([[], ['flush']])
})

it('a primary sends no extra frames from its flush timer while writes are frequent', async () => {
  for (let write = 0; write < 20; write++) {
    shipping.flushLater()
    shipping.flushFor(replica, 'quorum')
    await time.advance(0.7)
  }
  expect(calls().flat()).toEqual(new Array(20).fill('urgent'))
})

it('a primary sends each log record to every follower within 4 ms, for any timing of the writes', async () => {
  const write = fc.tuple(fc.constantFrom('one', 'quorum', 'all'), fc.integer({ min: 1, max: 20 }))
  await fc.assert(
    fc.property(fc.array(write), async (writes) => {
      const lateRecords: number[] = []
      for (const [durability, quarters] of writes) {
        const loggedMs = time.monotonicMs()
        shipping.flushLater()
        shipping.flushFor(replica, durability)
        time.after(4.125, () => {
          if (peers.some((peer) => peer.lastSentMs < loggedMs)) lateRecords.push(loggedMs)
        })
        await time.advance(quarters / 4)
      }
      await time.advance(5)
      expect(lateRecords).toEqual([])
    }),
  )
})

it('a primary sends a write to all followers at once if the durability is "all"', async () => {
  shipping.flushFor(replica, 'all')
  await time.advance(1)
  expect(calls()).toEqual([['urgent'], ['urgent']])
})

it('a primary skips an unavailable follower, and sends a quorum write to the next follower instead', async () => {
  const [, first] = peers
  if (first !== undefined) first.available = false
  shipping.flushFor(replica, 'quorum')
  await time.advance(1)
  expect(calls()).toEqual([[], ['urgent']])
  expect(shipping.availableReplicaCount(replica)).toBe(2)
})

it('a primary sends a write at once to a follower whose last frame was over 4 ms ago', async () => {
  await time.advance(5)
  shipping.flushFor(replica, 'quorum')
  await time.advance(1)
  expect(calls()).toEqual([['urgent'], ['urgent']])
})

it('a primary sends all writes of one event-loop turn in a single frame', async () => {
  for (let i = 0; i < 10; i++) shipping.flushFor(replica, 'quorum')
  await time.advance(1)
  expect(calls()).toEqual([['urgent'], []])
})

it('a primary alternates between its followers for successive batches of quorum writes', async () => {
  for (const expected of [
    [['urgent'], []],
    [[], ['urgent']],
    [['urgent'], []],
  ]) {
    await time.advance(0.5)
    shipping.flushFor(replica, 'quorum')
    shipping.flushFor(new Replica(1, 4, 0, 0, [0, 2, 1]), 'quorum')
    await time.advance(0.1)
    expect(calls()).toEqual(expected)
  }
})

it('a primary sends a quorum write to a responsive follower rather than to a slow follower', async () => {
  Object.assign(peers[1] ?? {}, { unansweredSinceMs: time.monotonicMs() - 5 })
  shipping.flushFor(replica, 'quorum')
  await time.advance(1)
  expect(calls()).toEqual([[], ['urgent']])
})

it('a primary sends a probe to every follower', async () => {
  shipping.probe(replica)
  await time.advance(1)
  expect(calls()).toEqual([
    ['probe', 'urgent'],
    ['probe', 'urgent'],
  ])
})

it('LogShipping creates a new sender when a peer restarts with a new incarnation', () => {
  const [, former, other] = peers
  shipping.adopt(topologyOf('a', 'b', 'c'), topologyOf('a', 'b2', 'c'), 0)
  expect(former?.calls).toEqual(['stop'])
  expect(peers[1]).not.toBe(former)
  expect(peers[2]).toBe(other)
})

it('LogShipping stops all senders when this node is no longer in the topology', () => {
  const before = topologyOf('a', 'b', 'c')
  shipping.adopt(before, before, -1)
  expect(calls()).toEqual([['stop'], ['stop']])
  expect(shipping.peer(1)).toBeUndefined()
})

it('LogShipping sends no scheduled frames once it is closed', async () => {
  shipping.flushLater()
  shipping.flushFor(replica, 'all')
  shipping.close()
  shipping.flushSoon()
  await time.advance(100)
  expect(calls()).toEqual([[], []])
})
