/**
 * The layout of a record: an entry's key, value and rarely needed fields, in consecutive 32-bit words of the log.
 *
 * ```
 * word 0   entry number (leads from the record back to its entry)
 *      1   value bytes (17 bits), key bytes (11), flags (4)
 *      2   version: epoch
 *      3   version: sequence, low 32 bits
 *      4   version: sequence, high 16 bits; created at, high 16 bits
 *      5   created at, low 32 bits
 *      6   region slot (16), partition slot (16)
 *      7   codec (8), tag count (8), tags bytes (16)
 *     8–9  grace in milliseconds, low 32 and high 16 bits; only with that flag
 *          key, tags, value, zero to three bytes up to the next word
 * ```
 * The value of a large entry is its position in the table of large values, in 4 bytes.
 */

import type { EntryDraft } from './entry-draft.ts'

export const RECORD_ENTRY = 0
export const RECORD_LENGTHS = 1
export const RECORD_EPOCH = 2
export const RECORD_SEQUENCE = 3
export const RECORD_HIGHS = 4
export const RECORD_CREATED = 5
export const RECORD_SLOTS = 6
export const RECORD_CODEC = 7
const RECORD_GRACE = 8
const HEADER_WORDS = 8

export const VALUE_MASK = 0x1_ffff
export const KEY_SHIFT = 17
export const KEY_MASK = 0x7ff
const FLAG_GRACE: number = 1 << 28
export const FLAG_LARGE: number = 1 << 29

export const TWO_32 = 0x1_0000_0000

/** Returns the size in words of a record with the given parts. */
export function wordsFor(grace: boolean, keyBytes: number, tagsBytes: number, valueBytes: number): number {
  return HEADER_WORDS + (grace ? 2 : 0) + ((keyBytes + tagsBytes + valueBytes + 3) >>> 2)
}

/** Returns the size in words of the record that starts at word `at`. */
export function recordWords(words: Uint32Array, at: number): number {
  const lengths = words[at + RECORD_LENGTHS] as number
  const tagsBytes = (words[at + RECORD_CODEC] as number) >>> 16
  return wordsFor(
    (lengths & FLAG_GRACE) !== 0,
    (lengths >>> KEY_SHIFT) & KEY_MASK,
    tagsBytes,
    lengths & VALUE_MASK,
  )
}

/** Byte offset, in the segment, of the key of the record at word `at`. */
export function keyStart(at: number, lengths: number): number {
  return (at + HEADER_WORDS + (lengths & FLAG_GRACE ? 2 : 0)) << 2
}

/** Byte offset of the tags of the record at word `at`, where its key ends. */
export function tagsStart(words: Uint32Array, at: number): number {
  const lengths = words[at + RECORD_LENGTHS] as number
  return keyStart(at, lengths) + ((lengths >>> KEY_SHIFT) & KEY_MASK)
}

/** Byte offset of the value of the record at word `at`, where its tags end. */
export function valueStart(words: Uint32Array, at: number): number {
  return tagsStart(words, at) + ((words[at + RECORD_CODEC] as number) >>> 16)
}

/** Returns the sequence number of the record's version. */
export function sequenceOf(words: Uint32Array, at: number): number {
  return (words[at + RECORD_SEQUENCE] as number) + ((words[at + RECORD_HIGHS] as number) & 0xffff) * TWO_32
}

export function createdAtOf(words: Uint32Array, at: number): number {
  return (words[at + RECORD_CREATED] as number) + ((words[at + RECORD_HIGHS] as number) >>> 16) * TWO_32
}

export function tagCountOf(words: Uint32Array, at: number): number {
  return ((words[at + RECORD_CODEC] as number) >>> 8) & 0xff
}

/** Returns the position of the record's large value in `LargeValues`. */
export function largeIndexOf(words: Uint32Array, at: number): number {
  const start = valueStart(words, at)
  let index = 0
  for (let i = 3; i >= 0; i--)
    index = (index << 8) | (((words[(start + i) >>> 2] as number) >>> (((start + i) & 3) * 8)) & 0xff)
  return index
}

/** Returns the grace period of the record at word `at` in milliseconds, or 0 if it has no grace period. */
export function graceOf(words: Uint32Array, at: number): number {
  if (!((words[at + RECORD_LENGTHS] as number) & FLAG_GRACE)) return 0
  return (words[at + RECORD_GRACE] as number) + (words[at + RECORD_GRACE + 1] as number) * TWO_32
}

/**
 * Writes the new entry described by `draft` into the log, as a record that starts at word `at`.
 * @param largeIndex the position of the entry's value in `LargeValues`, if the value is large
 */
export function writeRecord(
  draft: EntryDraft,
  words: Uint32Array,
  bytes: Uint8Array,
  at: number,
  e: number,
  slots: number,
  largeIndex: number,
): void {
  const { large } = draft
  const keyBytes = draft.keyEnd - draft.keyStart
  const valueBytes = large === undefined ? draft.valueEnd - draft.valueStart : 4
  let lengths = (keyBytes << KEY_SHIFT) | valueBytes
  if (large !== undefined) lengths |= FLAG_LARGE
  if (draft.graceMs !== 0) {
    lengths |= FLAG_GRACE
    words[at + RECORD_GRACE] = draft.graceMs
    words[at + RECORD_GRACE + 1] = Math.floor(draft.graceMs / TWO_32)
  }
  words[at + RECORD_ENTRY] = e
  words[at + RECORD_LENGTHS] = lengths
  words[at + RECORD_EPOCH] = draft.versionEpoch
  words[at + RECORD_SEQUENCE] = draft.versionSequence
  words[at + RECORD_HIGHS] =
    Math.floor(draft.versionSequence / TWO_32) | (Math.floor(draft.createdAtMs / TWO_32) << 16)
  words[at + RECORD_CREATED] = draft.createdAtMs
  words[at + RECORD_SLOTS] = slots
  words[at + RECORD_CODEC] = draft.codec | (draft.tagCount << 8) | ((draft.tagsEnd - draft.tagsStart) << 16)
  let to = keyStart(at, lengths)
  copyBytes(draft.key, draft.keyStart, draft.keyEnd, bytes, to)
  to += keyBytes
  if (draft.tagsEnd > draft.tagsStart) {
    copyBytes(draft.tags, draft.tagsStart, draft.tagsEnd, bytes, to)
    to += draft.tagsEnd - draft.tagsStart
  }
  if (large === undefined) copyBytes(draft.value, draft.valueStart, draft.valueEnd, bytes, to)
  else for (let i = 0; i < 4; i++) bytes[to + i] = largeIndex >>> (8 * i)
}

/** Copies `source[start..end)` to `target[at..)`. */
export function copyBytes(
  source: Uint8Array,
  start: number,
  end: number,
  target: Uint8Array,
  at: number,
): void {
  // Copy short ranges byte by byte, because creating a view costs about as much as copying 48 bytes.
  if (end - start <= 48) {
    for (let from = start, to = at; from < end; from++, to++) target[to] = source[from] as number
  } else {
    target.set(source.subarray(start, end), at)
  }
}

export function sameBytes(
  a: Uint8Array,
  aStart: number,
  b: Uint8Array,
  bStart: number,
  count: number,
): boolean {
  for (let i = 0; i < count; i++) if (a[aStart + i] !== b[bStart + i]) return false
  return true
}
