/**
 * Summarizes as a string which entries of a partition are hidden from reads by a tag invalidation or a clear. The
 * string is used to compare replicas. Replicas at the same log position must produce the same string, even if they have
 * physically removed different numbers of the hidden entries.
 */

import type { Engine, EntryIndex } from '../../../src/engine/engine.ts'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'

const HASHES = 2 ** 32

export function hiddenIn(engine: Engine, partition: number): string {
  const invalidations = engine.tags.invalidations(partition)
  if (invalidations === undefined) return ''
  const w = new ByteWriter(256)
  const entries: EntryIndex[] = []
  for (let hash = invalidations.pending.length > 0 ? 0 : HASHES; hash < HASHES;)
    hash = engine.collectFrom(partition, hash, entries)
  const hidden = entries.flatMap((e) => {
    const endMs = engine.tags.invalidatedEndMs(partition, e)
    if (endMs === undefined) return []
    w.clear()
    engine.copyKey(e, w)
    return [`${Buffer.from(w.toBytes()).toString()} until ${endMs}`]
  })
  w.clear()
  invalidations.write(w)
  const clears = invalidations.clears.map(({ regionId, prefix, sequence }) => [regionId, sequence, ...prefix])
  return `${hidden.sort().join()}; ${clears.join(' ')}; ${historyOf(new ByteReader(w.bytes, 0, w.length))}`
}

/**
 * Decodes the history of tag invalidations into a string that can be compared between replicas. The history's rows are
 * sorted, so that their stored order does not affect the comparison.
 */
function historyOf(r: ByteReader): string {
  for (let left = r.varint(); left > 0; left--) {
    r.varint()
    r.blob()
    r.uint48()
    r.float64()
    r.float64()
  }
  const floorMs = r.float64()
  const rows = Array.from({ length: r.varint() }, () => `${r.float64()} ${r.float64()} ${r.float64()}`)
  const withEnds = rows.map((row) => `${row} ${r.float64()}`)
  return `${floorMs}, ${withEnds.sort().join()}`
}
