/**
 * Finds the entries that are due to expire, with a hierarchical timing wheel (Varghese & Lauck, "Hashed and
 * Hierarchical Timing Wheels", 1987). The wheel has ticks of one millisecond and six levels of 256 slots. The entries
 * of a slot are linked through the entry table.
 *
 * `#tick` is the first millisecond that has not been processed yet. A time is stored at the level of the highest byte
 * in which it differs from `#tick`, and the value of that byte selects the slot. On each level, the slot that `#tick`
 * points to therefore holds only entries that must move down now, and all other used slots lie in the future. Bit sets
 * let the wheel skip empty slots, so time may jump by years.
 *
 * Scheduling and cancelling are O(1), and an entry moves down at most five times. A call of `advance` does a bounded
 * number of steps and leaves the rest to the next call.
 */

import { type EntryIndex, type EntryTable, NIL, UNSCHEDULED } from './entry-table.ts'
import { TWO_32 } from './record.ts'

const LEVELS = 6
const SLOTS = 256
const LOW_BITS = 24
const TWO_24 = 2 ** LOW_BITS
/** The extra slot for entries that were already due when they were scheduled. */
const OVERDUE: number = LEVELS * SLOTS
/** A flag in the `previous` link of a slot's first entry. The low bits of such a link hold the slot number. */
const IS_FIRST = 0x8000_0000
/**
 * Bounds the work of `advance`: one call moves at most about `limit * MOVES_FACTOR` entries between levels of the
 * wheel.
 */
const MOVES_FACTOR = 4
/** The latest time that can be scheduled. */
export const EXPIRY_MS_MAX: number = 2 ** 48 - 1

export class TimingWheel {
  readonly #table: EntryTable
  readonly #dueMs: (e: EntryIndex) => number
  /** First entry of each slot. */
  readonly #first: Uint32Array = new Uint32Array(LEVELS * SLOTS + 1)
  /** One bit per slot: whether it has entries. */
  readonly #used: Uint32Array = new Uint32Array((LEVELS * SLOTS) / 32 + 1)
  #tick = 0
  #count = 0

  /**
   * @param dueMs returns the time at which an entry is due, from 0 to EXPIRY_MS_MAX. The time must not change while the
   * entry is scheduled.
   */
  constructor(table: EntryTable, dueMs: (e: EntryIndex) => number = (e) => table.expiresAtMs(e)) {
    this.#table = table
    this.#dueMs = dueMs
  }

  get count(): number {
    return this.#count
  }

  /** Schedules entry `e` for its due time. The entry must not be scheduled already. */
  schedule(e: EntryIndex): void {
    this.#count++
    this.#push(this.#slotOf(this.#dueMs(e)), e)
  }

  /** Removes `e` from the wheel if it is scheduled. */
  cancel(e: EntryIndex): void {
    const previous = this.#table.wheelPrevious(e)
    if (previous === UNSCHEDULED) return
    this.#count--
    this.#unlink(e, previous)
  }

  /** Whether `advance(nowMs)` may have anything to do. */
  isBehind(nowMs: number): boolean {
    const overdue = this.#first[OVERDUE] as number
    return this.#count > 0 && (this.#tick <= nowMs || (overdue !== NIL && this.#dueMs(overdue) <= nowMs))
  }

  /**
   * Removes up to `limit` entries that are due at `nowMs` from the wheel, and calls `onDue` after each removal. `onDue`
   * may schedule and cancel entries.
   * @returns the number of entries. More entries may be due even if the number is below `limit` (see `isBehind`).
   */
  advance(nowMs: number, limit: number, onDue: (e: EntryIndex) => void): number {
    let given = this.#giveOverdue(nowMs, limit, onDue)
    let moves = limit * MOVES_FACTOR + SLOTS
    while (given < limit && moves > 0 && this.#tick <= nowMs) {
      if (this.#count === 0) {
        this.#tick = nowMs + 1
        break
      }
      const moved = this.#moveDown(moves)
      moves -= moved
      if (moves <= 0) break
      const slot = byteOf(this.#tick, 0)
      for (let e = this.#first[slot] as number; e !== NIL && given < limit; e = this.#first[slot] as number) {
        this.#count--
        this.#unlink(e, this.#table.wheelPrevious(e))
        given++
        onDue(e)
      }
      if (this.#first[slot] !== NIL) break
      moves--
      this.#tick = Math.min(this.#nextTick(), nowMs + 1)
    }
    return given
  }

  #giveOverdue(nowMs: number, limit: number, onDue: (e: EntryIndex) => void): number {
    let given = 0
    let next = NIL
    // Skip entries that are not due, because the clock may have been set back since they were scheduled. Restart from
    // the head of the list after each callback, because the callback may have changed the list.
    let looked = 0
    for (
      let e = this.#first[OVERDUE] as number;
      e !== NIL && given < limit && looked < limit * MOVES_FACTOR;
      e = next
    ) {
      looked++
      next = this.#table.wheelNext(e)
      if (this.#dueMs(e) > nowMs) continue
      this.#count--
      this.#unlink(e, this.#table.wheelPrevious(e))
      given++
      onDue(e)
      next = this.#first[OVERDUE] as number
    }
    return given
  }

  /**
   * Moves the entries in each level's current slot to lower levels, starting at the highest level. Makes at most `max`
   * moves, and returns their number.
   */
  #moveDown(max: number): number {
    let moves = 0
    for (let level = LEVELS - 1; level > 0; level--) {
      const slot = level * SLOTS + byteOf(this.#tick, level)
      for (let e = this.#first[slot] as number; e !== NIL; e = this.#first[slot] as number) {
        if (moves === max) return moves
        this.#unlink(e, this.#table.wheelPrevious(e))
        this.#push(this.#slotOf(this.#dueMs(e)), e)
        moves++
      }
    }
    return moves
  }

  /** Returns the first tick after `#tick` that has work, or EXPIRY_MS_MAX + 1 if there is no such tick. */
  #nextTick(): number {
    let unit = 1
    for (let level = 0; level < LEVELS; level++) {
      const byte = byteOf(this.#tick, level)
      const next = this.#nextUsed(level, byte + 1)
      const span = unit * SLOTS
      if (next < SLOTS) return Math.floor(this.#tick / span) * span + next * unit
      unit = span
    }
    return EXPIRY_MS_MAX + 1
  }

  /** Returns the level's first non-empty slot at or after `byte`, or SLOTS if there is no such slot. */
  #nextUsed(level: number, byte: number): number {
    if (byte >= SLOTS) return SLOTS
    const base = level * (SLOTS / 32)
    let word = byte >>> 5
    let bits = (this.#used[base + word] as number) & (-1 << (byte & 31))
    for (;;) {
      if (bits !== 0) return word * 32 + 31 - Math.clz32(bits & -bits)
      if (++word === SLOTS / 32) return SLOTS
      bits = this.#used[base + word] as number
    }
  }

  #slotOf(timeMs: number): number {
    if (timeMs < this.#tick) return OVERDUE
    const high = Math.floor(timeMs / TWO_24) ^ Math.floor(this.#tick / TWO_24)
    // Compare the low 24 bits of both times. Reducing the times modulo 2^32 leaves these bits unchanged.
    const low = ((timeMs % TWO_32) ^ (this.#tick % TWO_32)) & (TWO_24 - 1)
    const level =
      high !== 0 ? 3 + ((31 - Math.clz32(high)) >>> 3) : low !== 0 ? (31 - Math.clz32(low)) >>> 3 : 0
    return level * SLOTS + byteOf(timeMs, level)
  }

  #push(slot: number, e: EntryIndex): void {
    const first = this.#first[slot] as number
    this.#table.setWheelPrevious(e, (IS_FIRST | slot) >>> 0)
    this.#table.setWheelNext(e, first)
    if (first !== NIL) this.#table.setWheelPrevious(first, e)
    else this.#used[slot >>> 5] = (this.#used[slot >>> 5] as number) | (1 << (slot & 31))
    this.#first[slot] = e
  }

  #unlink(e: EntryIndex, previous: number): void {
    const next = this.#table.wheelNext(e)
    if (previous >= IS_FIRST) {
      const slot = previous - IS_FIRST
      this.#first[slot] = next
      if (next === NIL) this.#used[slot >>> 5] = (this.#used[slot >>> 5] as number) & ~(1 << (slot & 31))
    } else {
      this.#table.setWheelNext(previous, next)
    }
    if (next !== NIL) this.#table.setWheelPrevious(next, previous)
    this.#table.setWheelPrevious(e, UNSCHEDULED)
  }
}

/** Byte `level` of a 48-bit time. */
function byteOf(timeMs: number, level: number): number {
  return level < 3
    ? ((timeMs % TWO_32) >>> (8 * level)) & 0xff
    : (Math.floor(timeMs / TWO_24) >>> (8 * (level - 3))) & 0xff
}
