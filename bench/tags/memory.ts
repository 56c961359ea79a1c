/** Measures how many bytes a tag adds to the memory that a node counts against its memory limit. */

import { EngineSubject } from '../engine/subjects.ts'

/**
 * Returns the extra bytes that a tag costs per entry, for its text in the entry's record and for the tag index.
 * @param primaryShare the fraction of the partitions for which the node is the primary. The other partitions have no
 * tag index.
 */
export function bytesPerTag(entries: number, valueBytes: number, tag: string, primaryShare: number): number {
  const engineBytes = (ofEntry: string | undefined): number => {
    const subject = new EngineSubject({ tag: ofEntry, primaryShare })
    // Vary the value size to average out padding, because records are padded to a multiple of 4 bytes.
    for (let i = 0; i < entries; i++) subject.set(i, valueBytes + (i & 3))
    return subject.memory.held('engine')
  }
  return (engineBytes(tag) - engineBytes(undefined)) / entries
}
