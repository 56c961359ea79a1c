/** Measures the memory that a tag takes, as nodes count it against their limit. */

import { EngineSubject } from '../engine/subjects.ts'

/**
 * Returns the extra bytes that a tag costs per entry, for its text in the entry's record and for the tag index.
 * @param primaryShare the fraction of the partitions for which the node is the primary. The other partitions have no
 * tag index.
 */
export function bytesPerTag(entries: number, valueBytes: number, tag: string, primaryShare: number): number {
  const engineBytes = (ofEntry: string | undefined): number => {
    const subject = new EngineSubject({ tag: ofEntry, primaryShare })
    // Vary the value size so that all amounts of padding occur equally often, because records are padded to a multiple
    // of 4 bytes.
    for (let i = 0; i < entries; i++) subject.set(i, valueBytes + (i & 3))
    return subject.memory.held('engine')
  }
  return (engineBytes(tag) - engineBytes(undefined)) / entries
}
