/** Tests `LogSender`, which sends a primary's log to one peer. The test plays the peer. */

import { beforeEach, describe, expect, it } from 'vitest'
import { ByteReader } from '../../../src/kernel/bytes.ts'
import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { FrameStamps, LogSender, type LogSenderParts } from '../../../src/replication/followers/log-sender.ts'
import { mergeWatermark } from '../../../src/replication/followers/session-watermarks.ts'
import { ReplicationLog } from '../../../src/replication/log/replication-log.ts'
import { OperationTable } from '../../../src/replication/state/clients/operation-table.ts'
import type { NodeState } from '../../../src/replication/state/node-state.ts'
import { Backlog } from '../../../src/replication/state/replicas/backlog.ts'
import { type FollowerProgress, Replica } from '../../../src/replication/state/replicas/replica.ts'
import { Takeover } from '../../../src/replication/state/replicas/takeover.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { type Ack, Rejection } from '../../../src/wire/peers/peer-frames.ts'
import { type Ask, decodeAsk, PositionStatus } from '../../../src/wire/peers/replica-frames.ts'
import { DirectStream } from '../../support/protocol/direct-stream.ts'
import { sized } from '../../support/runner/test-size.ts'

interface Frame {
  readonly number: number
  readonly sessions: readonly (readonly [number, number])[]
  readonly records: readonly { partition: number; epoch: number; sequence: number; bytes: number }[]
}

class Bench {
  nowMs = 0
  readonly replicas: Replica[] = [new Replica(0, 4, 0, 0, [0, 1, 2]), new Replica(1, 5, 0, 0, [0, 1, 2])]
  readonly operations: OperationTable = new OperationTable()
  readonly missing = new Set<number>()
  readonly laggards: string[] = []
  readonly contradictions: string[] = []
  readonly full: number[] = []
  readonly asks: Ask[] = []
  readonly backlog: Backlog
  readonly log: LogSender
  stream: DirectStream = new DirectStream()

  constructor(backlogBytes = 1_000_000, windowBytes = 4 * 1024 * 1024) {
    this.backlog = new Backlog(
      backlogBytes,
      (record) => {
        const replica = this.replicas[this.backlog.partition(record)] as Replica
        replica.firstRecord = this.backlog.next(record)
      },
      () => {},
    )
    const { backlog, replicas, missing } = this
    // These fakes implement only the members that `LogSender` uses.
    const parts = {
      log: {
        backlog,
        hasPrefix: ReplicationLog.prototype.hasPrefix,
        recordOf: ReplicationLog.prototype.recordOf,
        valueToAttach: () => undefined,
        sendValueIfMissing: (_: number, record: number) => missing.has(record),
      },
      replicas: {
        get: (partition: number) => replicas[partition],
        getIfLed: (partition: number) => replicas[partition],
        led: replicas,
        time: { nowMs: () => 1e12 },
      },
      engine: { invalidationStamps: { changes: 0 } },
      operations: this.operations,
      clock: { monotonicMs: () => this.nowMs, wallMs: () => 1e12 },
      faults: {
        reportLag: (_: Replica, member: FollowerProgress, why: string) => {
          member.state = 'needs-sync'
          this.laggards.push(why)
        },
        reportFullMemory: (replica: Replica) => this.full.push(replica.partition),
        reportContradiction: (_: Replica, what: string) => this.contradictions.push(what),
      },
      stamps: new FrameStamps(),
      peerActivity: { recordActivity: () => {} },
      brokenRules: undefined,
    }
    this.log = new LogSender(1, parts as unknown as LogSenderParts, windowBytes)
  }

  /** Processes an acknowledgement as a real node does. */
  ack(ack: Ack): void {
    this.log.acked(ack)
    this.log.flushWaiting()
  }

  member(partition: number): FollowerProgress {
    return this.replicas[partition]?.member(1) as FollowerProgress
  }

  /**
   * Appends `count` records to the partition's log.
   * @returns the backlog index of the last record
   */
  append(partition: number, count = 1, bytes = 10): number {
    const replica = this.replicas[partition] as Replica
    let record = -1
    for (let i = 0; i < count; i++) {
      replica.lastSequence++
      record = this.backlog.append(
        partition,
        replica.partitionEpoch,
        replica.lastSequence,
        new Uint8Array(bytes),
        bytes,
        replica.lastRecord,
        undefined,
      )
      if (replica.firstRecord < this.backlog.first) replica.firstRecord = record
      replica.lastRecord = record
    }
    return record
  }

  start(held: readonly number[] = [0, 0]): void {
    this.stream = new DirectStream()
    this.log.start(
      this.stream,
      held.map((lastSequence, partition) => ({
        partition,
        partitionEpoch: this.replicas[partition]?.partitionEpoch ?? 0,
        lastSequence,
      })),
    )
  }

  frames(): Frame[] {
    const bodies = this.stream.take()
    for (const body of bodies)
      if (body[0] === FrameType.ask) this.asks.push(...decodeAsk(new ByteReader(body, 1)))
    const frames = bodies.filter((body) => body[0] !== FrameType.ask)
    return frames.map((body) => {
      expect(body[0]).toBe(FrameType.replicate)
      const r = new ByteReader(body, 1)
      const number = r.uint32()
      r.float64()
      const follower = { clock: { monotonicMs: () => 0 }, operations: new OperationTable() } as NodeState
      const sessions = Array.from({ length: r.varint() }, () => {
        const { low, watermark } = mergeWatermark(follower, r)
        return [low, watermark] as const
      })
      const records: Frame['records'][number][] = []
      while (r.remaining > 0) {
        const [partition, epoch, sequence, versionEpoch, bytes] = [
          r.varint(),
          r.varint(),
          r.uint48(),
          r.varint(),
          r.varint(),
        ]
        expect(versionEpoch).toBeLessThanOrEqual(epoch)
        r.skip(bytes)
        records.push({ partition, epoch, sequence, bytes })
      }
      return { number, sessions, records }
    })
  }

  /** Returns the sequence numbers of the partition's records that were sent since the frames were last read. */
  sent(partition: number): number[] {
    return this.frames().flatMap((frame) =>
      frame.records.filter((one) => one.partition === partition).map((one) => one.sequence),
    )
  }

  /** Delivers the peer's log position, as the answer to an ASK frame. */
  position(
    partition: number,
    lastSequence: number,
    status: number = PositionStatus.adopted,
    heldEpoch?: number,
  ): void {
    const { partitionEpoch } = this.replicas[partition] as Replica
    const answers = this.log.onPositions([
      {
        partition,
        partitionEpoch,
        status,
        heldEpoch: heldEpoch ?? partitionEpoch,
        lastEpoch: partitionEpoch,
        lastSequence,
        digestLow: 0,
        digestHigh: 0,
        leaseMs: 0,
      },
    ])
    for (const { replica, follower } of answers)
      this.log.resumeIfPrefix(replica, follower, { epoch: partitionEpoch, sequence: lastSequence })
    this.log.flush()
  }

  reject(
    frameNumber: number,
    partition: number,
    reason: number,
    lastSequence: number,
    partitionEpoch?: number,
  ): void {
    this.ack({
      frameNumber,
      rejected: [
        {
          partition,
          reason,
          partitionEpoch: partitionEpoch ?? this.replicas[partition]?.partitionEpoch ?? 0,
          lastSequence,
        },
      ],
    })
  }
}

describe('LogSender', () => {
  let bench: Bench
  beforeEach(() => {
    bench = new Bench()
  })

  it('sends nothing until the peer has reported its log position, and then sends the missing records', () => {
    bench.append(0, 5)
    bench.append(1, 3)
    bench.log.flush()
    expect(bench.frames()).toEqual([])
    bench.start([2, 3])
    expect(bench.member(0)).toMatchObject({ acked: 2, sent: 5, state: 'replicating' })
    expect(bench.member(1)).toMatchObject({ acked: 3, sent: 3, state: 'replicating' })
    expect(bench.sent(0)).toEqual([3, 4, 5])
  })

  it.each([
    ['far', 2, [[2], [3]]],
    ['near', 0.2, []],
  ])(
    'waits for outstanding acknowledgements before sending more only if the round trip is short (%s peer)',
    (_, roundTripMs, sent) => {
      bench.start()
      bench.append(0)
      bench.log.flushUnlessBusy()
      bench.nowMs += roundTripMs
      bench.ack({ frameNumber: bench.frames()[0]?.number ?? 0, rejected: [] })
      bench.append(1, 8)
      bench.log.flushUnlessBusy()
      bench.frames()
      for (let i = 0; i < 2; i++) {
        bench.append(0)
        bench.log.flushUnlessBusy()
      }
      expect(bench.frames().map(({ records }) => records.map((one) => one.sequence))).toEqual(sent)
    },
  )

  it('collects records in one frame while an acknowledgement is overdue', () => {
    bench.start()
    bench.log.probe()
    bench.ack({ frameNumber: bench.frames()[0]?.number ?? 0, rejected: [] })
    for (let i = 0; i < 3; i++) {
      bench.append(0)
      bench.log.flushUnlessBusy()
      bench.nowMs += 60
    }
    const [first, ...others] = bench.frames()
    expect(first?.records.map((one) => one.sequence)).toEqual([1])
    expect(others).toEqual([])
    bench.ack({ frameNumber: first?.number ?? 0, rejected: [] })
    const [second] = bench.frames()
    expect(second?.records.map((one) => one.sequence)).toEqual([2, 3])
    // No flush was requested for this record, so the acknowledgement does not cause it to be sent.
    bench.append(0)
    bench.ack({ frameNumber: second?.number ?? 0, rejected: [] })
    expect(bench.frames()).toEqual([])
  })

  it('sends updates about client sessions along with log records or heartbeats, not in extra frames', () => {
    bench.start()
    bench.append(0)
    bench.log.flushUnlessBusy()
    const [first] = bench.frames()
    const session = bench.operations.session(7, 7)
    session.advance(5)
    bench.log.pendingWatermarks.add(session)
    bench.ack({ frameNumber: first?.number ?? 0, rejected: [] })
    bench.log.flushUnlessBusy()
    expect(bench.frames()).toEqual([])
    bench.log.heartbeat()
    expect(bench.frames().flatMap((frame) => frame.sessions)).toEqual([[7, 5]])
    expect(bench.log.pendingWatermarks.size).toBe(0)
  })

  it('sends each record once and in order, and treats an ACK as covering all earlier frames', () => {
    bench.start()
    for (let i = 0; i < 3; i++) {
      bench.append(0, 2)
      bench.append(1, 1)
      bench.log.flush()
    }
    const frames = bench.frames()
    expect(frames.map((frame) => frame.records.length)).toEqual([3, 3, 3])
    const numbers = frames.map((frame) => frame.number)
    bench.ack({ frameNumber: numbers[1] as number, rejected: [] })
    expect([bench.member(0).acked, bench.member(1).acked]).toEqual([4, 2])
    expect(bench.replicas[0]?.commitSequence).toBe(4)
    bench.ack({ frameNumber: numbers[2] as number, rejected: [] })
    expect(bench.replicas[0]?.commitSequence).toBe(6)
    expect(bench.log.inFlightBytes).toBe(0)
    expect(bench.sent(0)).toEqual([])
  })

  it('resends all records from the start of a gap that the peer reports', () => {
    bench.start()
    bench.append(0, 10)
    bench.log.flush()
    const { number } = bench.frames().at(-1) as Frame
    bench.reject(number, 0, Rejection.gap, 4)
    expect(bench.member(0)).toMatchObject({ acked: 4, sent: 10, state: 'replicating' })
    expect(bench.sent(0)).toEqual([5, 6, 7, 8, 9, 10])
    expect(bench.log.resentRecords).toBe(6)
  })

  it('does not count rejected records as acknowledged, although their frame was acknowledged', () => {
    bench.start()
    bench.append(0, 3)
    bench.append(1, 3)
    bench.log.flush()
    bench.reject(bench.frames().at(-1)?.number ?? 0, 0, Rejection.notStaged, 0)
    expect([bench.member(0).acked, bench.member(1).acked]).toEqual([0, 3])
  })

  it.each([
    ['has no role in the partition', Rejection.noRole, 0, undefined],
    ['is still in an older epoch', Rejection.epoch, 2, 3],
  ])(
    "asks for the peer's log position and resumes from there if the peer %s",
    (_, reason, lastSequence, epoch) => {
      bench.start()
      bench.append(0, 5)
      bench.log.flush()
      bench.reject(bench.frames().at(-1)?.number ?? 0, 0, reason, lastSequence, epoch)
      expect(bench.member(0).state).toBe('probing')
      bench.append(0, 5)
      bench.append(1)
      bench.log.flush()
      expect(bench.sent(1)).toEqual([1])
      expect(bench.asks).toEqual([{ partition: 0, partitionEpoch: 4, session: 0 }])
      bench.position(0, 7)
      expect(bench.sent(0)).toEqual([8, 9, 10])
      expect(bench.member(0).acked).toBe(7)
    },
  )

  it('pauses replication to a peer that is in a later epoch until `askAgain` is called', () => {
    bench.start()
    bench.append(0, 5)
    bench.log.flush()
    bench.reject(bench.frames().at(-1)?.number ?? 0, 0, Rejection.epoch, 2, 99)
    bench.append(0, 5)
    bench.log.flush()
    expect([bench.sent(0), bench.asks]).toEqual([[], []])
    bench.log.askAgain()
    bench.log.flush()
    expect([bench.sent(0), bench.asks.length]).toEqual([[], 1])
    bench.position(0, 0, PositionStatus.later)
    expect([bench.sent(0), bench.member(0).state]).toEqual([[], 'probing'])
  })

  it('ignores the answers of a peer that has reported a later epoch on any stream', () => {
    bench.start()
    const replica = bench.replicas[0] as Replica
    bench.append(0, 5)
    bench.log.flush()
    const { number } = bench.frames().at(-1) as Frame
    bench.log.ask(replica)
    bench.reject(number, 0, Rejection.epoch, 5, 5)
    bench.position(0, 5)
    expect([bench.member(0).state, bench.member(0).acked, replica.commitSequence]).toEqual(['probing', 0, 0])
    // The sender also ignores an answer for the current epoch if an answer with a later epoch arrived first.
    const other = new Bench()
    other.start()
    other.append(0, 5)
    other.log.ask(other.replicas[0] as Replica)
    other.position(0, 0, PositionStatus.later, 5)
    other.position(0, 5)
    expect([other.member(0).state, other.member(0).acked]).toEqual(['probing', 0])
  })

  it("discards a peer's log position during a takeover if the peer reconnects or enters a later epoch", () => {
    const replica = bench.replicas[0] as Replica
    const takeover = new Takeover({
      members: [1],
      formerPrimaries: [],
      ownLeaseUntilMs: 0,
      recoveredUntilMs: undefined,
    })
    replica.enter(6, { kind: 'taking-over', takeover }, 0, [0, 1])
    const answer = { epoch: 0, sequence: 0, leaseUntilMs: 0, digestLow: 0, digestHigh: 0 }
    const awaitedAfter = (event: () => void): readonly number[] => {
      takeover.recordAnswer(1, answer)
      event()
      return takeover.awaitedNodes
    }
    const refuse = (partitionEpoch: number) => () =>
      bench.ack({
        frameNumber: 0,
        rejected: [{ partition: 0, reason: Rejection.epoch, partitionEpoch, lastSequence: 0 }],
      })
    const position = {
      partition: 0,
      partitionEpoch: 6,
      session: 0,
      lastEpoch: 0,
      lastSequence: 0,
      leaseMs: 0,
    }
    const later = { ...position, status: PositionStatus.later, heldEpoch: 7, digestLow: 0, digestHigh: 0 }
    expect(awaitedAfter(() => bench.start())).toEqual([1])
    expect(awaitedAfter(refuse(6))).toEqual([])
    expect(awaitedAfter(refuse(7))).toEqual([1])
    expect(awaitedAfter(() => bench.log.onPositions([later]))).toEqual([1])
  })

  it('notifies the fault handler when a peer rejects records because its memory is full', () => {
    bench.start()
    bench.append(0, 5)
    bench.log.flush()
    bench.reject(bench.frames().at(-1)?.number ?? 0, 0, Rejection.full, 2)
    expect([bench.full, bench.member(0).acked]).toEqual([[0], 2])
  })

  it('ignores acknowledgements of frames that were sent in an older epoch', () => {
    bench.start()
    const replica = bench.replicas[0] as Replica
    bench.append(0, 5)
    bench.log.flush()
    const { number } = bench.frames().at(-1) as Frame
    replica.enter(5, replica.state, 0, [0, 1, 2])
    bench.ack({ frameNumber: number, rejected: [] })
    expect([bench.member(0).acked, replica.commitSequence]).toEqual([0, 0])
    bench.log.ask(replica)
    bench.log.flush()
    bench.frames()
    bench.position(0, 3)
    expect([bench.member(0).acked, bench.sent(0)]).toEqual([3, [4, 5]])
    // The peer's rejection of the old epoch's frame arrives only after the peer has reported its position. The sender
    // then resends the records after that position.
    bench.reject(number, 0, Rejection.epoch, 3)
    expect(bench.sent(0)).toEqual([4, 5])
  })

  it("does not trust a peer's log position if it is ahead of the primary or from another epoch", () => {
    bench.append(0, 5)
    bench.start([6, 0])
    expect(bench.laggards).toEqual(['it holds more than its primary'])
    expect(bench.contradictions).toEqual(['a backup holds 6 operations of 5'])
    const other = new Bench()
    other.stream = new DirectStream()
    other.log.start(other.stream, [{ partition: 0, partitionEpoch: 3, lastSequence: 0 }])
    other.frames()
    expect(other.asks.map((ask) => ask.partition)).toEqual([0, 1])
  })

  it('reports a peer as lagging if its missing records are no longer in the backlog', () => {
    bench = new Bench(200)
    bench.append(0, 100)
    bench.start([10, 0])
    expect(bench.laggards).toEqual(['the records that it lacks have left the backlog'])
    const near = new Bench(200)
    near.append(0, 100)
    near.start([near.backlog.sequence(near.backlog.first) - 1, 0])
    expect(near.laggards).toEqual([])
    expect(near.sent(0).length).toBe(near.backlog.end - near.backlog.first)
  })

  it('reports a peer as lagging if the backlog drops the needed records while the peer is catching up', () => {
    bench = new Bench(20_000, 1000)
    bench.append(0, 15, 1000)
    bench.start([0, 0])
    expect(bench.member(0).state).toBe('replicating')
    bench = new Bench(200_000, 1000)
    bench.append(0, 150, 1000)
    bench.start([0, 0])
    expect(bench.member(0).state).toBe('catching-up')
    bench.append(0, 180, 1000)
    for (const { number } of bench.frames()) bench.ack({ frameNumber: number, rejected: [] })
    expect(bench.laggards).toEqual(['the records that it lacks have left the backlog'])
  })

  it('stays within its send window, and continues as acknowledgements arrive', () => {
    bench = new Bench(10_000_000, 100_000)
    bench.start()
    bench.append(0, 3000, 100)
    bench.log.flush()
    expect(bench.log.inFlightBytes).toBeLessThan(100_000 + 70_000)
    const seen: number[] = []
    for (let i = 0; i < 100 && seen.length < 3000; i++) {
      for (const frame of bench.frames()) {
        seen.push(...frame.records.map((one) => one.sequence))
        bench.ack({ frameNumber: frame.number, rejected: [] })
      }
    }
    expect(seen).toEqual(Array.from({ length: 3000 }, (_, i) => i + 1))
    expect(bench.replicas[0]?.commitSequence).toBe(3000)
  })

  it('holds back only the partition whose large value has not reached the peer yet', () => {
    bench.start()
    bench.append(0, 2)
    bench.missing.add(bench.append(0))
    bench.append(0, 2)
    bench.append(1, 2)
    bench.log.flush()
    expect(bench.member(0)).toMatchObject({ state: 'awaiting', sent: 2 })
    expect(bench.member(1).sent).toBe(2)
    bench.frames()
    bench.log.onValueStaged()
    expect(bench.member(0).state).toBe('awaiting')
    bench.missing.clear()
    bench.log.onValueStaged()
    expect(bench.sent(0)).toEqual([3, 4, 5])
    expect(bench.member(0).state).toBe('replicating')
  })

  it('forgets the unacknowledged frames of the old stream when a new stream starts', () => {
    bench.start()
    bench.append(0, 5)
    bench.log.flush()
    bench.log.stop()
    expect([bench.log.linked, bench.log.available, bench.log.inFlightBytes]).toEqual([false, false, 0])
    bench.append(0, 2)
    bench.log.flush()
    bench.start([3, 0])
    expect(bench.sent(0)).toEqual([4, 5, 6, 7])
  })

  it('tells a reconnecting peer the oldest unfinished write of every client session', () => {
    for (let i = 1; i <= 7000; i++) bench.operations.session(i, 0).advance(i)
    bench.start()
    const frames = bench.frames()
    expect(frames.flatMap((frame) => frame.sessions).length).toBe(7000)
    expect(frames[0]?.sessions[6]).toEqual([7, 7])
    for (const body of frames) expect(body.sessions.length).toBeLessThanOrEqual(2000)
  })

  it('sends all pending updates about client sessions before any log record', () => {
    bench.start()
    for (let i = 1; i <= 7000; i++) bench.log.pendingWatermarks.add(bench.operations.session(i, 0))
    bench.append(0)
    bench.log.flush()
    const frames = bench.frames()
    const upToRecord = frames.slice(0, frames.findIndex(({ records }) => records.length > 0) + 1)
    expect(upToRecord.flatMap(({ sessions }) => sessions).length).toBe(7000)
  })

  it('marks a silent peer as unavailable, and as available when it answers again', () => {
    bench.start()
    bench.nowMs = 900
    expect(bench.log.checkSilence(1000)).toBe(true)
    bench.nowMs = 1100
    expect(bench.log.checkSilence(1000)).toBe(false)
    expect([bench.log.linked, bench.log.available]).toEqual([true, false])
    bench.log.heartbeat()
    bench.ack({ frameNumber: bench.frames().at(-1)?.number ?? 0, rejected: [] })
    expect(bench.log.available).toBe(true)
  })

  it.each(sized([1, 2], [1, 2, 3, 4, 5, 6, 7, 8]))(
    'commits only records that the peer holds, and delivers all records despite random rejections (seed %i)',
    (seed) => {
      const random = new SeededRandom(seed)
      bench = new Bench(10_000_000, 5000)
      bench.start()
      const held = [0, 0]
      let linked = true
      let inbox: Frame[] = []
      for (let step = 0; step < 600; step++) {
        const dice = uniform(random)
        if (step > 500) {
          if (!linked) {
            bench.start(held)
            linked = true
          }
        } else if (dice < 0.05) {
          if (linked) bench.log.stop()
          else bench.start(held)
          linked = !linked
          inbox = []
        } else if (dice < 0.6) bench.append(integerBetween(random, 0, 1), integerBetween(random, 1, 30), 60)
        bench.log.flush()
        inbox.push(...bench.frames())
        if (!linked) continue
        const taken = inbox.splice(0, integerBetween(random, 0, 3))
        const rejected = new Map<
          number,
          { partition: number; reason: number; partitionEpoch: number; lastSequence: number }
        >()
        for (const frame of taken) {
          for (const record of frame.records) {
            if (rejected.has(record.partition)) continue
            const at = held[record.partition] as number
            if (record.sequence <= at) continue
            const wrong = record.sequence !== at + 1
            if (wrong || (step <= 500 && uniform(random) < 0.01)) {
              rejected.set(record.partition, {
                partition: record.partition,
                reason: wrong ? Rejection.gap : Rejection.notStaged,
                partitionEpoch: record.epoch,
                lastSequence: at,
              })
              continue
            }
            held[record.partition] = record.sequence
          }
        }
        const last = taken.at(-1)
        if (last !== undefined) bench.ack({ frameNumber: last.number, rejected: [...rejected.values()] })
        for (const partition of [0, 1]) {
          expect(bench.member(partition).acked).toBeLessThanOrEqual(held[partition] as number)
          expect(bench.replicas[partition]?.commitSequence).toBeLessThanOrEqual(held[partition] as number)
        }
      }
      expect(bench.laggards).toEqual([])
      for (const partition of [0, 1]) {
        const { lastSequence } = bench.replicas[partition] as Replica
        expect(lastSequence).toBeGreaterThan(1000)
        expect([held[partition], bench.member(partition).acked]).toEqual([lastSequence, lastSequence])
      }
    },
  )
})

it('LogSender throws instead of sending a record beyond the end of the log', () => {
  const bench = new Bench()
  bench.start()
  bench.append(0)
  for (const replica of bench.replicas) replica.lastSequence = 0
  expect(() => bench.log.flush()).toThrow('record 1 of 0 was to be sent in partition 0')
  expect(bench.frames()).toEqual([])
})

it.each(Object.entries(Rejection))(
  "LogSender commits nothing if a peer's rejection (%s) claims a position beyond the end of the log",
  (_, reason) => {
    const bench = new Bench()
    bench.start()
    bench.append(0)
    bench.log.flush()
    bench.ack({ frameNumber: 1, rejected: [{ partition: 0, reason, partitionEpoch: 4, lastSequence: 99 }] })
    bench.replicas[0]?.advance()
    bench.log.offerAgain()
    expect(bench.replicas[0]?.commitSequence).toBe(0)
  },
)
