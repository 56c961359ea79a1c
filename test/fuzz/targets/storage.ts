/**
 * The fuzz target for snapshot records. The checksum is recomputed after each mutation, so that the record gets past
 * the checksum verification.
 */

import { ByteReader } from '../../../src/kernel/bytes.ts'
import { readStoredEntry, StoredEntry } from '../../../src/snapshot/entry-record.ts'
import { readTerms } from '../../../src/snapshot/live-terms.ts'
import { decodeManifest, decodeSummary } from '../../../src/snapshot/manifest.ts'
import { frameRecord, HEAD_BYTES, openRecord, RecordKind } from '../../../src/snapshot/stored-record.ts'
import { type Target, target } from '../target.ts'
import { backups } from './backups.ts'
import { golden } from './golden.ts'

const KEY = 'p0000003/00000000'
const ID = '20240101T000000000-01020304'

function seal(input: Uint8Array): Uint8Array {
  if (input.length < HEAD_BYTES) return input
  const kind = input[4] as RecordKind
  const rawBytes = new DataView(input.buffer, input.byteOffset).getUint32(6, true)
  const packed = input[5] === 1
  return frameRecord(KEY, kind, rawBytes, input.slice(HEAD_BYTES), packed, new Uint8Array(input.length)).bytes
}

const snapshots = target({
  name: 'records of snapshots',
  headBytes: HEAD_BYTES,
  samples: () => [...golden('snapshots.txt', 'snapshot'), ...golden('snapshots-2.txt', 'snapshot')].map(seal),
  seal,
  refusals: ['DATA_LOSS', 'PROTOCOL_ERROR', 'VERSION_MISMATCH'],
  read: (input): unknown => {
    const { kind, body } = openRecord(KEY, input)
    switch (kind) {
      case RecordKind.entries:
        return entriesOf(body)
      case RecordKind.terms: {
        let terms = 0
        readTerms(new ByteReader(body), () => terms++)
        return terms
      }
      case RecordKind.partition:
        return decodeSummary(body)
      case RecordKind.manifest:
        return decodeManifest(ID, body)
      default:
        return undefined
    }
  },
})

function entriesOf(body: Uint8Array): number {
  const r = new ByteReader(body)
  const entry = new StoredEntry()
  let entries = 0
  for (; r.remaining > 0; entries++) readStoredEntry(r, entry)
  return entries
}

export const storageTargets: readonly Target[] = [snapshots, backups]
