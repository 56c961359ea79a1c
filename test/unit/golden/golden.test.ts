/**
 * Tests that the wire and disk formats do not change. The current code must produce the bytes in the golden files, and
 * must be able to read them.
 */

import { beforeAll, describe, expect, it } from 'vitest'
import { ByteReader } from '../../../src/kernel/bytes.ts'
import { EffectKind } from '../../../src/replication/log/effects.ts'
import { RecordKind } from '../../../src/snapshot/stored-record.ts'
import { decodeChanges } from '../../../src/topology/change-codec.ts'
import { FRAME_HEADROOM, FrameType } from '../../../src/wire/frames.ts'
import { Opcode, Operation, readOperation } from '../../../src/wire/operations.ts'
import { decodeAck } from '../../../src/wire/peers/peer-frames.ts'
import {
  decodeSyncState,
  decodeTailHead,
  encodeFetchTail,
  SyncStatus,
  TailStatus,
} from '../../../src/wire/peers/replica-frames.ts'
import { Status } from '../../../src/wire/results.ts'
import { stageBody } from '../../support/protocol/stage-body.ts'
import { clearSamples } from './clear-samples.ts'
import {
  conversationSamples,
  LARGE,
  loadingSamples,
  messageSamples,
  openNode,
  siteTagSamples,
} from './conversation.ts'
import { encryptionSamples } from './encryption-samples.ts'
import { bytesOf, describeBytes, readGolden, type Sample } from './golden-file.ts'
import { lockSamples } from './lock-samples.ts'
import { nearSamples } from './near-samples.ts'
import { orderSamples } from './order-samples.ts'
import { partitionChangeSamples } from './partition-change-samples.ts'
import { limitedGroupSamples, primitivesSamples } from './primitives-samples.ts'
import { readPointSamples } from './read-point-samples.ts'
import { recordSamples } from './record-samples.ts'
import { rewriteSamples } from './rewrite-samples.ts'
import { searchSamples } from './search-samples.ts'
import { siteSamples } from './site-samples.ts'
import {
  backupSamples,
  readInvalidationStamps,
  readSnapshot,
  SNAPSHOT,
  snapshotSamples,
} from './storage-samples.ts'
import { storeSamples, tableSamples } from './store-samples.ts'
import { TRANSFORM_COUNT, topologySamples } from './topology-samples.ts'
import { ttlSamples } from './ttl-samples.ts'
import { updateSamples } from './update-samples.ts'
import { valueSamples } from './value-samples.ts'
import { watchSamples } from './watch-samples.ts'
import { wireSamples } from './wire-samples.ts'

const FILES: Readonly<Record<string, () => readonly Sample[] | Promise<readonly Sample[]>>> = {
  'frames.txt': wireSamples,
  'conversation.txt': conversationSamples,
  'topology.txt': topologySamples,
  'loading.txt': loadingSamples,
  'site-tags.txt': siteTagSamples,
  'messages.txt': messageSamples,
  'topology-changes.txt': partitionChangeSamples,
  'locks.txt': lockSamples,
  'near.txt': nearSamples,
  'watching.txt': watchSamples,
  'primitives.txt': primitivesSamples,
  'limited-groups.txt': limitedGroupSamples,
  'snapshots.txt': () => snapshotSamples(),
  'snapshots-2.txt': () => snapshotSamples(2),
  'backups.txt': backupSamples,
  'values.txt': valueSamples,
  'encryption.txt': encryptionSamples,
  'rewrites.txt': rewriteSamples,
  'updates.txt': updateSamples,
  'searches.txt': searchSamples,
  'stores.txt': storeSamples,
  'tables.txt': tableSamples,
  'order.txt': orderSamples,
  'records.txt': recordSamples,
  'clears.txt': clearSamples,
  'sites.txt': siteSamples,
  'snapshots-5.txt': () => snapshotSamples(5),
  'snapshots-6.txt': () => snapshotSamples(6),
  'snapshots-7.txt': () => snapshotSamples(7),
  'ttls.txt': ttlSamples,
  'read-points.txt': readPointSamples,
}

/** The stored samples that the current code writes differently, by file and name. The older form must stay readable. */
const NEWER_FORMS = readGolden('newer-forms.txt')

describe.each(Object.entries(FILES))('the golden file %s', (file, make) => {
  const golden = readGolden(file)
  let samples: readonly Sample[]
  beforeAll(async () => {
    samples = await make()
  })

  it('contains exactly the samples that the current code writes', () => {
    const names = samples.map(({ name }) => name)
    expect(new Set(names).size).toBe(names.length)
    const lines = samples.map(({ name, bytes }) => [name, describeBytes(bytes)] as const)
    const missing = lines.filter(([name]) => !golden.has(name)).map((line) => line.join(': '))
    if (missing.length > 0) throw new Error(`to be added to ${file}:\n${missing.join('\n')}`)
    const expected = [...golden].map(([name, line]) => [name, NEWER_FORMS.get(`${file} ${name}`) ?? line])
    expect(Object.fromEntries(lines)).toEqual(Object.fromEntries(expected))
  })

  it('can be decoded by the current code', async () => {
    for (const { name, bytes, read, value } of samples) {
      if (read === undefined) continue
      const found = await read(bytesOf(golden.get(name) ?? '') ?? bytes)
      if (NEWER_FORMS.has(`${file} ${name}`)) {
        expect([name, Object.keys(found as object)]).toEqual([name, Object.keys(value as object)])
        expect([name, await read(bytes)]).toEqual([name, value])
      } else expect([name, found]).toEqual([name, value])
    }
  })
})

describe('the golden files', () => {
  const frames = [
    ...bodies('frames.txt'),
    ...bodies('conversation.txt'),
    ...bodies('loading.txt'),
    ...bodies('site-tags.txt'),
    ...bodies('messages.txt'),
    ...bodies('topology-changes.txt'),
    ...bodies('near.txt'),
    ...bodies('watching.txt'),
    ...bodies('primitives.txt'),
    ...bodies('locks.txt'),
    ...bodies('rewrites.txt'),
    ...bodies('updates.txt'),
    ...bodies('searches.txt'),
    ...bodies('read-points.txt').filter(([name]) => name.endsWith('stamps')),
    ...bodies('stores.txt'),
    ...bodies('tables.txt'),
    ...bodies('order.txt'),
    ...bodies('records.txt').filter(([name]) => !name.startsWith('REQUEST')),
    ...bodies('clears.txt'),
    ...bodies('ttls.txt'),
    ...bodies('sites.txt').filter(([name]) => /^(REQUEST|log) /.test(name)),
  ]
  const named = (prefix: string): Uint8Array[] =>
    frames.filter(([name]) => name.startsWith(prefix)).map(([, bytes]) => bytes)

  it('cover every frame type', () => {
    const met = new Set(
      frames.filter(([name]) => !/^(log|envelope|result)/.test(name)).map(([, bytes]) => bytes[0]),
    )
    expect(sorted(met)).toEqual(sorted(Object.values(FrameType)))
  })

  it('cover every opcode and result status', () => {
    const opcodes = new Set<number>()
    const operation = new Operation()
    for (const body of named('REQUEST')) {
      const r = new ByteReader(body, 9)
      r.varint()
      if (r.remaining === 0) continue
      readOperation(r, operation)
      opcodes.add(operation.opcode)
    }
    expect(sorted(opcodes)).toEqual(sorted(Object.values(Opcode)))
    const results = named('RESPONSE').filter((body) => body.length > 9)
    const statuses = new Set(results.map((body) => body[9]))
    // Adds the status PASSED, which never occurs in the first result of a frame. In this frame, PASSED is at offset 14,
    // after an ABSENT result without a payload.
    statuses.add(named('RESPONSE passes a value 3')[0]?.[14])
    expect(sorted([...statuses, Status.error])).toEqual(sorted(Object.values(Status)))
  })

  it('cover every kind of log record', () => {
    const kinds = new Set(named('log').map((record) => record[10]))
    expect(sorted(kinds)).toEqual(sorted(Object.values(EffectKind)))
  })

  it('cover every kind of topology change', () => {
    const numbers = bodies('topology.txt')
      .filter(([name]) => name.startsWith('change '))
      .map(([, bytes]) => bytes[1])
    expect(sorted(numbers)).toEqual(Array.from({ length: TRANSFORM_COUNT }, (_, number) => number))
    expect(() => decodeChanges(Uint8Array.of(1, TRANSFORM_COUNT))).toThrow('unknown kind')
  })

  it('cover every kind of snapshot record', () => {
    const lines = [...readGolden('snapshots-5.txt').values()]
    const kinds = new Set(lines.map((line) => Number.parseInt(line.slice(8, 10), 16)))
    // A record of uses has the same content as the frame USES.
    expect(sorted([...kinds, RecordKind.uses])).toEqual(sorted(Object.values(RecordKind)))
  })
})

it.each([
  [1, 'snapshots.txt', 3],
  [2, 'snapshots-2.txt', 4],
  [5, 'snapshots-5.txt', 3],
  [6, 'snapshots-6.txt', 2],
  [7, 'snapshots-7.txt', 4],
] as const)(
  'a recorded snapshot of format %i loads with its original entries',
  async (format, file, entries) => {
    const now = await snapshotSamples(format)
    const golden = readGolden(file)
    const records = now.map(({ name, bytes }) => {
      return [name.slice(SNAPSHOT.length), bytesOf(golden.get(name) ?? '') ?? bytes] as const
    })
    const { found, written } = await readSnapshot(records, format)
    expect(found.size).toBe(entries)
    expect(found).toEqual(written)
    expect(await readInvalidationStamps(records)).toEqual(format === 5 ? ['full', 'large'] : [])
  },
)

describe('a replica that receives the recorded frames', () => {
  const frames = new Map(bodies('conversation.txt'))

  /**
   * Opens node b as a replica of node a. Returns a function that delivers frames from node a and resolves to node b's
   * answers.
   */
  async function follower(): Promise<(...frames: readonly Uint8Array[]) => Promise<readonly Uint8Array[]>> {
    const { node } = await openNode(0, 1)
    node.fromA('bulk').handler?.frame(stageBody(1, LARGE.length, 0, LARGE))
    const stream = node.fromA()
    return async (...sent) => {
      stream.take()
      for (const frame of sent) stream.handler?.frame(frame)
      await node.time.advance(1)
      expect(stream.error).toBeUndefined()
      return stream.take()
    }
  }

  it('stores the log records, and returns them when asked for its log tail (FETCH_TAIL)', async () => {
    const ask = await follower()
    const records = [...frames].filter(([name]) => name.startsWith('log ')).map(([, record]) => record)
    // Sorts the log records by sequence number, and renumbers them. Evictions and expiries were recorded with sequence
    // 0, and go last.
    records.sort((a, b) => (a[2] || 255) - (b[2] || 255))
    for (const [i, record] of records.entries()) record[2] = i + 1
    const head = frames.get('REPLICATE head') ?? new Uint8Array(0)
    const [ack] = await ask(Buffer.concat([head, Uint8Array.of(1), ...records]))
    expect(decodeAck(new ByteReader(ack as Uint8Array, 1)).rejected).toEqual([])
    const fetch = { partition: 0, partitionEpoch: 1, lastEpoch: 0, fromSequence: 1 }
    const [tail] = await ask(encodeFetchTail(fetch).slice(FRAME_HEADROOM))
    const r = new ByteReader(tail as Uint8Array, 1)
    expect([tail?.[0], decodeTailHead(r).status]).toEqual([FrameType.tail, TailStatus.entries])
    // The returned log tail stops before the record with the large value, because that value would have to be sent
    // separately first. Each returned record must equal the primary's record, minus the partition and epoch fields.
    const entries = Buffer.concat(records.map((record) => record.subarray(2)))
    expect(r.remaining).toBeGreaterThan(200)
    expect(
      Buffer.from(r.raw(r.remaining)).equals(entries.subarray(0, (tail as Uint8Array).length - 12)),
    ).toBe(true)
  })

  it('copies the partition from the recorded SYNC frames', async () => {
    const ask = await follower()
    const names = ['SYNC_BEGIN of entries', 'SYNC_IDS', 'SYNC_RANGE', 'SYNC_END']
    const answers = await ask(...names.map((name) => frames.get(name) as Uint8Array))
    const states = answers.map((body) => decodeSyncState(new ByteReader(body, 1)).status)
    expect(states).toEqual([SyncStatus.begun, SyncStatus.applied, SyncStatus.caughtUp])
  })
})

/** Returns the names and bytes of the samples that a golden file records in full. */
function bodies(file: string): (readonly [string, Uint8Array])[] {
  return [...readGolden(file)].flatMap(([name, line]) => {
    const bytes = bytesOf(line)
    return bytes === undefined ? [] : [[name, bytes] as const]
  })
}

function sorted(numbers: Iterable<number | undefined>): number[] {
  return [...numbers].map(Number).sort((a, b) => a - b)
}
