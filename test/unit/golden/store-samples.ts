/** Regions with a database behind them: protocol version 7 and feature level 7. */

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
import { WatchedStore } from '../../support/watched-store.ts'
import { converse, keyIn, LARGE, type Step } from './conversation.ts'
import type { Sample } from './golden-file.ts'

export async function storeSamples(): Promise<Sample[]> {
  const region = { write: 'behind', ttlMs: 60_000, maxPendingBytes: 1_000_000 } as const
  return [...(await converse(steps, 7, {}, region)), pageSample()]
}

/** The conversation keeps only the longest request of a step, and a client never sends this one alone. */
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
