/**
 * What a writer has tried and what it was told, in a file that outlives the writer.
 *
 * Each write has a slot, which is filled before the call and again after its answer. A writer that is killed in between
 * leaves a write with an unknown outcome. Times are of the machine's monotonic clock, which all processes share.
 */

import { constants, existsSync, openSync, readFileSync, statSync, writeSync } from 'node:fs'

export interface Write {
  /** The number of its key. */
  readonly key: number
  readonly isDeletion: boolean
  /** The value of a set holds this time, which tells it from all others of its key. */
  readonly startMs: number
  /** When it was acknowledged, or else UNKNOWN or FAILED. */
  readonly endMs: number
}

export interface Verdict {
  readonly acknowledged: number
  readonly unknown: number
  readonly failed: number
  /** Keys that were written. */
  readonly keys: number
  /** Keys whose row is right only because a write with an unknown outcome may be there. */
  readonly rowsOfUnknown: number
  /** The keys whose row is wrong. */
  readonly wrong: readonly number[]
}

/** It may take effect at any time, or never. */
export const UNKNOWN: number = Number.POSITIVE_INFINITY
/** It must not take effect. */
export const FAILED: number = Number.NEGATIVE_INFINITY

/** Slots of 32 bytes cross no page, so a kill cannot leave half of one. */
const FIELDS = 4
const SLOT_BYTES = FIELDS * Float64Array.BYTES_PER_ELEMENT

/** Returns the function that fills a slot. The file stays open until the process ends. */
export function openJournal(file: string): (index: number, write: Write) => void {
  const descriptor = openSync(file, constants.O_WRONLY | constants.O_CREAT)
  return (index, { key, isDeletion, startMs, endMs }) => {
    const slot = Float64Array.of(key, Number(isDeletion), startMs, endMs)
    writeSync(descriptor, slot, 0, SLOT_BYTES, index * SLOT_BYTES)
  }
}

/** How many writes have begun. */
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
 * A row is right if no acknowledged write of its key began after the row's own write had ended.
 * @param rowOf the `startMs` in the row of a key, or undefined if it has none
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
