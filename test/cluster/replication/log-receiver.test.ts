/**
 * Tests the follower's side of replication: which log records the follower applies or rejects, and how it reports them
 * to the primary.
 */

import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import type { Epoch, PartitionEpoch } from '../../../src/kernel/ids.ts'
import {
  EffectKind,
  writeEffectStart,
  writeKey,
  writeSetStart,
} from '../../../src/replication/log/effects.ts'
import { encodeTopology } from '../../../src/topology/codec.ts'
import type { PartitionRecord } from '../../../src/topology/topology.ts'
import { beginFrame, FRAME_HEADROOM, FrameType } from '../../../src/wire/frames.ts'
import { decodeAck, decodeResume, Rejection } from '../../../src/wire/peers/peer-frames.ts'
import { LoneNode } from '../../support/clusters/lone-node.ts'
import { DirectStream } from '../../support/protocol/direct-stream.ts'
import { stageBody } from '../../support/protocol/stage-body.ts'

interface Record {
  readonly partition?: number
  readonly epoch?: number
  readonly sequence: number
  readonly versionEpoch?: number
  readonly key?: string
  readonly stage?: number
  readonly effect?: (w: ByteWriter) => void
}

const encoder = new TextEncoder()

describe('a follower', () => {
  let node: LoneNode
  let stream: DirectStream
  let frames = 0

  beforeEach(async () => {
    node = await LoneNode.serving()
    stream = node.fromA()
  })
  afterEach(() => node.core.close())

  /** Sends the records in one frame. */
  function replicate(
    records: readonly Record[],
    to: DirectStream = stream,
    sentMs = node.time.wallMs(),
  ): void {
    const w = new ByteWriter(256)
    beginFrame(w, FrameType.replicate)
    w.uint32(++frames)
    w.float64(sentMs)
    w.varint(0)
    for (const record of records) {
      const effect = new ByteWriter(64)
      if (record.effect !== undefined) record.effect(effect)
      else set(effect, record.key ?? `k${record.sequence}`, record.stage)
      w.varint(record.partition ?? 0)
      w.varint(record.epoch ?? 1)
      w.uint48(record.sequence)
      w.varint(record.versionEpoch ?? 1)
      w.varint(effect.length)
      w.raw(effect.bytes, 0, effect.length)
    }
    to.handler?.frame(w.bytes.slice(FRAME_HEADROOM, w.length))
  }

  /**
   * Ends the event-loop turn, and returns the contents of the single ACK frame that the follower sends for that turn.
   */
  async function acked(): Promise<{ frame: number; rejected: string[] }> {
    stream.take()
    await node.time.advance(0)
    const acks = stream.take().filter((body) => body[0] === FrameType.ack)
    expect(acks.length).toBe(1)
    const ack = decodeAck(new ByteReader(acks[0] as Uint8Array, 1))
    const names = Object.entries(Rejection)
    return {
      frame: ack.frameNumber,
      rejected: ack.rejected.map((one) => {
        const name = names.find(([, reason]) => reason === one.reason)?.[0]
        return `${one.partition} ${name} ${one.partitionEpoch} ${one.lastSequence}`
      }),
    }
  }

  const last = (partition = 0): number | undefined =>
    node.core.dataPlane?.replicator.replica(partition)?.lastSequence
  const entries = (partition = 0): number | undefined => node.core.dataPlane?.engine.entries(partition)

  it('reports its log positions only for the partitions whose primary opened the stream', () => {
    replicate([{ sequence: 1 }, { sequence: 2 }])
    const again = node.fromA()
    const resume = again.take().find((body) => body[0] === FrameType.resume)
    expect(decodeResume(new ByteReader(resume as Uint8Array, 1))).toEqual([
      { partition: 0, partitionEpoch: 1, lastSequence: 2 },
      { partition: 3, partitionEpoch: 1, lastSequence: 0 },
    ])
    // The new stream replaces the older stream from the same peer.
    expect(stream.closed).toBe(true)
  })

  it('applies records in order, and acknowledges all frames of an event-loop turn with one ACK', async () => {
    replicate([{ sequence: 1 }, { sequence: 2 }])
    replicate([{ sequence: 3 }, { partition: 3, sequence: 1 }])
    expect([last(), last(3), entries()]).toEqual([3, 1, 3])
    expect(await acked()).toEqual({ frame: frames, rejected: [] })
  })

  it('applies a repeated record once, and acknowledges it again', async () => {
    const increment = (w: ByteWriter): void => {
      writeEffectStart(w, EffectKind.clear, undefined, Number.NaN)
      writeKey(w, 0, new Uint8Array(0), 0, 0)
    }
    replicate([{ sequence: 1 }, { sequence: 2, effect: increment }, { sequence: 3 }])
    replicate([{ sequence: 1 }, { sequence: 2, effect: increment }, { sequence: 3, key: 'another' }])
    expect([last(), entries()]).toEqual([3, 1])
    expect(await acked()).toEqual({ frame: frames, rejected: [] })
  })

  it('ignores the time in a heartbeat unless it has just started to copy the partition', () => {
    const replica = node.core.dataPlane?.replicator.replica(0)
    const timeMs = (): number => Math.round(replica?.clock.nowMs(node.time.monotonicMs()) ?? 0)
    const nowMs = node.time.wallMs()
    replica?.clock.follow(nowMs - 60_000, node.time.monotonicMs())
    replicate([])
    expect(timeMs()).toBe(nowMs - 60_000)
    const lateClocks = node.core.dataPlane?.replicator.receiverParts().replicas.learnersWithLateClocks
    if (replica !== undefined) lateClocks?.add(replica)
    replicate([])
    expect(timeMs()).toBe(nowMs)
    expect(lateClocks?.size).toBe(0)
  })

  describe('when the primary sends a timestamp in the past', () => {
    const behindMs = (): number => {
      const clock = node.core.dataPlane?.replicator.replica(0)?.clock
      return Math.round(node.time.wallMs() - (clock?.nowMs(node.time.monotonicMs()) ?? 0))
    }

    /** Sends heartbeats for two seconds, each with a timestamp that is `ms` milliseconds in the past. */
    async function heartbeats(ms: number): Promise<void> {
      for (let i = 0; i < 8; i++) {
        await node.time.advance(250)
        replicate([], stream, node.time.wallMs() - ms)
      }
    }

    beforeEach(async () => {
      replicate([])
      await node.time.advance(2000)
    })

    it('the follower leaves its clock unchanged if the log record was merely delayed', async () => {
      replicate([{ sequence: 1 }], stream, node.time.wallMs() - 1900)
      expect([last(), behindMs()]).toEqual([1, 0])
      await heartbeats(0)
      expect(behindMs()).toBe(0)
    })

    it('the follower sets its clock back once further frames confirm that the clock of the primary is behind', async () => {
      replicate([{ sequence: 1 }], stream, node.time.wallMs() - 1900)
      await heartbeats(1900)
      expect(behindMs()).toBe(1900)
      replicate([{ sequence: 2 }], stream, node.time.wallMs() - 1900)
      expect([last(), behindMs()]).toEqual([2, 1900])
    })

    it('the follower adjusts its clock to later heartbeats, not to a single long-delayed log record', async () => {
      replicate([{ sequence: 1 }], stream, node.time.wallMs() - 1900)
      await heartbeats(60)
      expect(behindMs()).toBe(60)
    })

    it('the follower sets its clock back at once if the difference is too large to be a network delay', () => {
      replicate([{ sequence: 1 }], stream, node.time.wallMs() - 60_000)
      expect(behindMs()).toBe(60_000)
    })
  })

  it('rejects records after a gap, and reports the last sequence number that it has', async () => {
    replicate([{ sequence: 1 }, { sequence: 3 }, { sequence: 4 }, { partition: 3, sequence: 1 }])
    expect([last(), entries(), last(3)]).toEqual([1, 1, 1])
    expect(await acked()).toEqual({ frame: frames, rejected: ['0 gap 1 1'] })
    // The earlier rejection does not block records that arrive in the right order.
    replicate([{ sequence: 2 }, { sequence: 3 }])
    expect(last()).toBe(3)
  })

  it('rejects all records of a partition for the rest of the event-loop turn after a gap in the log', async () => {
    replicate([{ sequence: 2 }])
    replicate([{ sequence: 1 }])
    expect(last()).toBe(0)
    expect((await acked()).rejected).toEqual(['0 gap 1 0'])
    replicate([{ sequence: 1 }])
    expect(last()).toBe(1)
  })

  it('rejects records of another epoch, and reports its own epoch', async () => {
    replicate([{ sequence: 1 }])
    replicate([
      { sequence: 2, epoch: 2 },
      { sequence: 2, epoch: 1 },
    ])
    expect([last(), entries()]).toEqual([1, 1])
    expect((await acked()).rejected).toEqual(['0 epoch 1 1'])
  })

  it('refuses records of partitions that the sender is not primary of', async () => {
    // This node is the primary of partition 1, and a third node is the primary of partition 2.
    replicate([
      { partition: 1, sequence: 1 },
      { partition: 2, sequence: 1 },
      { partition: 77, sequence: 1 },
    ])
    expect([last(1), last(2)]).toEqual([0, 0])
    expect((await acked()).rejected).toEqual(['1 noRole 1 0', '2 epoch 1 0', '77 noRole 0 0'])
  })

  it('stops reporting its log position once it must copy the partition again, even if the copy is cancelled', async () => {
    replicate([{ sequence: 1 }, { sequence: 2 }])
    const { topology } = node
    const learn = (epoch: number, learners: PartitionRecord['learners']): Promise<DirectStream> => {
      const [first, ...others] = topology.partitions as [PartitionRecord, ...PartitionRecord[]]
      const partitionEpoch = 2 as PartitionEpoch
      const alone: PartitionRecord = { ...first, partitionEpoch, primary: 0, inSync: [0], learners }
      return node.learn(
        encodeTopology({ ...topology, epoch: epoch as Epoch, partitions: [alone, ...others] }, 'node'),
      )
    }
    await learn(topology.epoch + 1, [{ node: 1, session: (topology.epoch + 1) as Epoch }])
    // The node must not report its last sequence number. That number belongs to its old log as a follower, which the
    // primary may not know.
    replicate([
      { sequence: 2, epoch: 2 },
      { sequence: 3, epoch: 2 },
    ])
    expect(last()).toBe(2)
    expect((await acked()).rejected).toEqual(['0 noRole 2 0'])
    stream.take()
    await learn(topology.epoch + 2, [])
    const ack = stream.take().find((body) => body[0] === FrameType.ack)
    expect(decodeAck(new ByteReader(ack as Uint8Array, 1)).rejected).toEqual([
      { partition: 0, reason: Rejection.noRole, partitionEpoch: 2, lastSequence: 0 },
    ])
  })

  it('stores an entry with the version that the primary assigned to the write', () => {
    replicate([{ sequence: 1, versionEpoch: 9, key: 'k' }])
    const engine = node.core.dataPlane?.engine
    const key = encoder.encode('k')
    const entry = engine?.find(0, 0, engine.hashKey(0, key, 0, 1), key, 0, 1) ?? -1
    expect([engine?.versionEpoch(entry), engine?.versionSequence(entry)]).toEqual([9, 1])
    replicate([{ sequence: 2, versionEpoch: 0 }])
    expect(stream.error?.code).toBe('PROTOCOL_ERROR')
  })

  it('rejects a record until its large value has fully arrived, and then applies it', async () => {
    replicate([{ sequence: 1, stage: 5 }, { sequence: 2 }])
    expect(last()).toBe(0)
    expect((await acked()).rejected).toEqual(['0 notStaged 1 0'])
    const bulk = node.fromA('bulk')
    bulk.handler?.frame(stageBody(5, 70_000, 0, new Uint8Array(60_000)))
    replicate([{ sequence: 1, stage: 5 }])
    expect((await acked()).rejected).toEqual(['0 notStaged 1 0'])
    bulk.handler?.frame(stageBody(5, 70_000, 60_000, new Uint8Array(10_000)))
    replicate([{ sequence: 1, stage: 5 }, { sequence: 2 }])
    expect([last(), entries()]).toEqual([2, 2])
    expect((await acked()).rejected).toEqual([])
    const { replicator, engine } = node.core.dataPlane ?? {}
    expect(replicator?.largeValuesIn.heldBytes).toBe(0)
    expect(engine?.stats.largeBytes).toBeGreaterThan(0)
  })

  it('discards large values that still await their log records when the bulk stream closes', () => {
    const bulk = node.fromA('bulk')
    bulk.handler?.frame(stageBody(5, 70_000, 0, new Uint8Array(60_000)))
    bulk.handler?.frame(stageBody(6, 70_000, 0, new Uint8Array(70_000)))
    expect(node.core.dataPlane?.replicator.largeValuesIn.heldBytes).toBe(140_000)
    bulk.hangUp()
    expect(node.core.dataPlane?.replicator.largeValuesIn.heldBytes).toBe(0)
    expect(node.core.dataPlane?.engine.stats.largeBytes).toBe(0)
  })

  it('reports that its memory is full, and keeps its existing entries', async () => {
    node.core.close()
    node = await LoneNode.serving({ memoryLimitBytes: 3 * 1024 * 1024 })
    stream = node.fromA()
    let sequence = 0
    const big = (w: ByteWriter): void => set(w, `big${sequence}`, undefined, 60_000)
    let rejected: string[] = []
    for (; sequence < 200 && rejected.length === 0; sequence++) {
      replicate([{ sequence: sequence + 1, effect: big }])
      rejected = (await acked()).rejected
    }
    expect(rejected).toEqual([`0 full 1 ${last()}`])
    expect(entries()).toBe(last())
    expect(last()).toBeGreaterThan(5)
  })

  it('applies a batch whole or not at all', async () => {
    const batch =
      (...members: ((w: ByteWriter) => void)[]) =>
      (w: ByteWriter): void => {
        writeEffectStart(w, EffectKind.batch, undefined, Number.NaN)
        w.blob(Uint8Array.from([1]))
        w.varint(members.length)
        for (const member of members) member(w)
      }
    replicate([
      {
        sequence: 1,
        effect: batch(
          (w) => set(w, 'a'),
          (w) => set(w, 'b'),
        ),
      },
    ])
    expect([last(), entries()]).toEqual([1, 2])
    const nested = batch(
      (w) => set(w, 'c'),
      batch((w) => set(w, 'd')),
    )
    replicate([{ sequence: 2, effect: nested }])
    expect(stream.error?.code).toBe('PROTOCOL_ERROR')
    expect([last(), entries()]).toEqual([1, 2])
    stream = node.fromA()
    const unknownRegion = (w: ByteWriter): void => {
      writeEffectStart(w, EffectKind.deleted, undefined, Number.NaN)
      writeKey(w, 7, encoder.encode('x'), 0, 1)
    }
    // The follower answers 'later' for an unknown region, because the region may have been created a moment ago.
    replicate([{ sequence: 2, effect: batch((w) => set(w, 'c'), unknownRegion) }])
    expect((await acked()).rejected).toEqual(['0 later 1 1'])
    expect([last(), entries()]).toEqual([1, 2])
  })

  it('refuses log records from a process that the topology does not name', () => {
    const other = new DirectStream()
    const hello = node.helloOfA('operations')
    // Change the greeting so that it comes from another incarnation of the same node.
    const text = Buffer.from(hello).toString('latin1').replaceAll('aaaaaaaaaaaaaaaa', 'bbbbbbbbbbbbbbbb')
    other.handler = node.core.accept('cluster', other, { address: 'x' })
    other.handler.frame(Buffer.from(text, 'latin1'))
    replicate([{ sequence: 1 }], other)
    expect(other.error?.code).toBe('PROTOCOL_ERROR')
    expect(last()).toBe(0)
  })
})

function set(w: ByteWriter, key: string, stage?: number, bytes = 10): void {
  const keyBytes = encoder.encode(key)
  const fields = {
    codec: 0,
    createdAtMs: 1e12,
    expiresAtMs: 0,
    graceMs: 0,
    tagCount: 0,
    tags: undefined,
    tagsStart: 0,
    tagsEnd: 0,
  }
  writeSetStart(w, undefined, Number.NaN, 0, keyBytes, 0, keyBytes.length, fields, stage !== undefined)
  if (stage === undefined) w.blob(new Uint8Array(bytes))
  else w.uint32(stage)
}
