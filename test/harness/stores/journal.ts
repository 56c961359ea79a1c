/**
 * Records the writes that a writer process has attempted and their outcomes, in a file that outlives the process.
 *
 * Each write has a fixed-size slot in the file. The writer fills the slot before calling the cache, and updates the
 * slot after the answer. If the writer is killed in between, the write's outcome stays unknown. Times come from the
 * machine's monotonic clock, which all processes share.
 */

import { constants, existsSync, openSync, readFileSync, statSync, writeSync } from 'node:fs'

export interface Write {
  /** The number of the key that is written. */
  readonly key: number
  readonly isDeletion: boolean
  /**
   * The time at which the write began. A set also stores this time in its value, so that a row shows which write
   * produced it.
   */
  readonly startMs: number
  /** The time at which the write was acknowledged, or else `UNKNOWN` or `FAILED`. */
  readonly endMs: number
}

export interface Verdict {
  readonly acknowledged: number
  readonly unknown: number
  readonly failed: number
  /** The number of distinct keys that were written. */
  readonly keys: number
  /** The number of keys whose row can be explained only by a write with an unknown outcome. */
  readonly rowsOfUnknown: number
  /** The keys whose row is wrong. */
  readonly wrong: readonly number[]
}

/** The `endMs` of a write with an unknown outcome, which may take effect at any time, or never. */
export const UNKNOWN: number = Number.POSITIVE_INFINITY
/** The `endMs` of a write that has definitely failed, and must not take effect. */
export const FAILED: number = Number.NEGATIVE_INFINITY

/**
 * The number of 8-byte fields in a slot. A 32-byte slot never crosses a page boundary, so killing the writer process
 * cannot leave a slot half written.
 */
const FIELDS = 4
const SLOT_BYTES = FIELDS * Float64Array.BYTES_PER_ELEMENT

/**
 * Opens the journal file, and returns a function that records a write at a given index. The file stays open until the
 * process ends.
 */
export function openJournal(file: string): (index: number, write: Write) => void {
  const descriptor = openSync(file, constants.O_WRONLY | constants.O_CREAT)
  return (index, { key, isDeletion, startMs, endMs }) => {
    const slot = Float64Array.of(key, Number(isDeletion), startMs, endMs)
    writeSync(descriptor, slot, 0, SLOT_BYTES, index * SLOT_BYTES)
  }
}

/** Returns the number of writes in the journal, including unfinished writes. */
export function lengthOf(file: string): number {
  return existsSync(file) ? statSync(file).size / SLOT_BYTES : 0
}

export function readJournal(file: string): Write[] {
  const fields = new Float64Array(Uint8Array.from(readFileSync(file)).buffer)
  return Array.from({ length: fields.length / FIELDS }, (_, index) => {
    const [key = 0, isDeletion, startMs = 0, endMs = 0] = fields.subarray(
      index * FIELDS,
      (index + 1) * FIELDS,
    )
    return { key, isDeletion: isDeletion === 1, startMs, endMs }
  })
}

/**
 * Checks the database rows against the journalled writes. Each row must come from a write that may have been the last
 * write of its key. A write is ruled out if it ended before another acknowledged write of that key began.
 * @param rowOf returns the `startMs` in the row of a key, or undefined if the key has no row
 */
export function judge(writes: readonly Write[], rowOf: (key: number) => number | undefined): Verdict {
  const lastStartMs = new Map<number, number>()
  for (const { key, startMs, endMs } of writes)
    lastStartMs.set(key, Math.max(lastStartMs.get(key) ?? 0, Number.isFinite(endMs) ? startMs : 0))

  const byAcknowledged = new Set<number>()
  const byUnknown = new Set<number>()
  for (const [key, ms] of lastStartMs) if (ms === 0 && rowOf(key) === undefined) byAcknowledged.add(key)
  for (const { key, isDeletion, startMs, endMs } of writes) {
    if (rowOf(key) !== (isDeletion ? undefined : startMs)) continue
    if (endMs === UNKNOWN) byUnknown.add(key)
    else if (endMs >= (lastStartMs.get(key) ?? 0)) byAcknowledged.add(key)
  }

  const others = [...lastStartMs.keys()].filter((key) => !byAcknowledged.has(key))
  const wrong = others.filter((key) => !byUnknown.has(key))
  return {
    acknowledged: writes.filter(({ endMs }) => Number.isFinite(endMs)).length,
    unknown: writes.filter(({ endMs }) => endMs === UNKNOWN).length,
    failed: writes.filter(({ endMs }) => endMs === FAILED).length,
    keys: lastStartMs.size,
    rowsOfUnknown: others.length - wrong.length,
    wrong,
  }
}
