/** Golden samples for regions that are backed by a database, at protocol versions 7 and 8 and feature level 7. */

import type { CacheClient } from '../../../src/client/cache-client.ts'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { FRAME_HEADROOM } from '../../../src/wire/frames.ts'
import {
  beginRequest,
  Opcode,
  Operation,
  readOperation,
  writeOperationStart,
} from '../../../src/wire/operations.ts'
import { WatchedStore } from '../../support/databases/watched-store.ts'
import { WatchedTable } from '../../support/databases/watched-table.ts'
import { keyIn, LARGE, recordConversation, type Step } from './conversation.ts'
import type { Sample } from './golden-file.ts'

export async function storeSamples(): Promise<Sample[]> {
  const region = { write: 'behind', ttlMs: 60_000, maxPendingBytes: 1_000_000 } as const
  return [...(await recordConversation(steps, {}, region)), pageSample()]
}

/** Returns the samples of the operations on table rows, which protocol version 8 adds. */
export async function tableSamples(): Promise<Sample[]> {
  const talk = (write: 'behind' | 'through', make: typeof steps): Promise<Sample[]> =>
    recordConversation(make, {}, { write, ttlMs: 60_000, maxPendingBytes: 1_000_000 })
  const behind = (await talk('behind', amendSteps)).filter(({ name }) => /amend|note|^log/.test(name))
  return [...behind, ...(await talk('through', settleSteps)).filter(({ name }) => name.includes('row'))]
}

function amendSteps(client: CacheClient): Step[] {
  const store = new WatchedTable({ name: null, city: null })
  const rows = client.region('default', { store, flushInterval: '1h' })
  const key = keyIn(0, 'key')
  client.on('storeError', () => {})
  store.refusesForNow = ({ value }) => value !== undefined
  return [
    ['amend large', () => rows.set(key, { name: LARGE })],
    ['deletion', () => rows.delete(key)],
    ['amend a deletion', () => rows.set(key, { name: 'Ada' }, { ttl: 30_000, grace: 5000, tags: ['news'] })],
    ['amend a write', () => rows.set(key, { city: 'Rome', unknown: 1 })],
    ['flush of a record with a note', () => rows.flush().catch(() => {})],
  ]
}

function settleSteps(client: CacheClient): Step[] {
  const store = new WatchedTable({ name: null, role: 'guest' })
  const rows = client.region('default', { store, flushInterval: '1h' })
  return [
    ['settle with a row', () => rows.set(keyIn(0, 'key'), { name: 'Ada' }, { grace: 5000, tags: ['news'] })],
  ]
}

/**
 * Builds a sample of a PENDING request, which lists pending database writes. `recordConversation` cannot capture this
 * request, because it records only the longest request of each step, and a client never sends PENDING alone.
 */
function pageSample(): Sample {
  const w = new ByteWriter(64)
  beginRequest(w, 0, 0, 1)
  writeOperationStart(w, Opcode.pending, 0, 0)
  for (const number of [1, 3, 200, 0x8000_0000, 3, 5000]) w.varint(number)
  const read = (body: Uint8Array): number[] => {
    const op = new Operation()
    readOperation(new ByteReader(body, 10), op)
    return [op.regionId, op.partitionEpoch, op.partition, op.bucket, op.mode, op.leaseMs]
  }
  const bytes = w.bytes.slice(FRAME_HEADROOM, w.length)
  return { name: 'REQUEST page of pending records', bytes, read, value: [1, 3, 200, 0x8000_0000, 3, 5000] }
}

function steps(client: CacheClient): Step[] {
  const store = new WatchedStore()
  const rows = client.region('default', { store, flushInterval: '1h' })
  const key = keyIn(0, 'key')
  client.on('storeError', () => {})
  const refused = async (): Promise<void> => {
    store.refuses = () => true
    await rows.flush().catch(() => {})
  }
  const listed = async (): Promise<void> => {
    for await (const page of client.pendingWrites.list('failed'))
      await client.pendingWrites.change('retry', page)
  }
  return [
    ['search for pending records', () => rows.flush()],
    ['store', () => rows.set(key, 'hello', { ttl: 30_000, grace: 5000, tags: ['news'] })],
    ['store large', () => rows.set(key, LARGE)],
    ['store a deletion', () => rows.delete(key)],
    ['fetch of a deletion', () => rows.get(key)],
    ['flush that is refused', refused],
    ['retry', listed],
  ]
}
