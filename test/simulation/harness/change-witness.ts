/**
 * Detects stale reads. A read is stale if it returns an old value although a newer change was acknowledged before the
 * read began. To detect this, the class records when each loaded value was read from the database, and when each key
 * was last changed.
 */

/** The times of the acknowledged changes of one key. A time is −Infinity if there has been no such change. */
interface Changes {
  /** The start and acknowledgement times of every change, whether it removed older values or only marked them stale. */
  readonly all: { readonly beganMs: number; readonly ackedMs: number }[]
  /** The start time of the latest change that removed older values. */
  goneMs: number
  /** The start time of the latest change that marked older values as stale. */
  staleMs: number
}

export class ChangeWitness {
  readonly #nowMs: () => number
  /**
   * Maps each value to its key and to the last time at which the value is known to have been up to date. For a loaded
   * value, that is the time of the database read. For a stored value, it is the end of the storing call.
   */
  readonly #values = new Map<number, { readonly key: string; asOfMs: number }>()
  readonly #changes = new Map<string, Changes>()
  /** Maps each key to the time at which a load last found no row. */
  readonly #absentAtMs = new Map<string, number>()
  #lastValue = 0

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs
  }

  get nowMs(): number {
    return this.#nowMs()
  }

  /** Returns a new unique value, and records that it has just been read from the database. */
  loaded(key: string): number {
    return this.#value(key, this.#nowMs())
  }

  /** Records that a load has just found no row for the key. */
  foundNothing(key: string): void {
    this.#absentAtMs.set(key, this.#nowMs())
  }

  /**
   * Checks a loading call that returned no value, and describes the violation if there is one. The result is correct
   * only if a load at or after `oldestMs` found no row.
   */
  absenceComplaint(key: string, oldestMs: number): string | undefined {
    const atMs = this.#absentAtMs.get(key)
    if (atMs === undefined) return `${key} is absent, although every load has found it`
    if (atMs >= oldestMs) return undefined
    return `${key} is absent as of ${atMs.toFixed(1)}, before a change at ${oldestMs.toFixed(1)}`
  }

  /** Returns a new unique value that a call is about to store. */
  given(key: string): number {
    return this.#value(key, Number.POSITIVE_INFINITY)
  }

  /** Records that the call which stored `value` has ended, and that none of its requests is still in flight. */
  settled(value: number): void {
    const known = this.#values.get(value)
    if (known !== undefined) known.asOfMs = this.#nowMs()
  }

  /** Records the acknowledgement of a change of `keys` that began at `beganMs`. */
  changed(keys: readonly string[], beganMs: number, leavesStale = false): void {
    for (const key of keys) {
      const changes = this.#of(key)
      changes.all.push({ beganMs, ackedMs: this.#nowMs() })
      if (leavesStale) changes.staleMs = Math.max(changes.staleMs, beganMs)
      else changes.goneMs = Math.max(changes.goneMs, beganMs)
    }
  }

  /** Returns the freshness bound for a read that begins now. The read must not return a value from before this time. */
  oldestMs(key: string, acceptsStale: boolean): number {
    const { goneMs, staleMs } = this.#of(key)
    return acceptsStale ? goneMs : Math.max(goneMs, staleMs)
  }

  /**
   * Returns the freshness bound for a read that is allowed to overlook the changes acknowledged since `sinceMs`. The
   * read's value must not be older than this bound.
   */
  oldestSince(key: string, sinceMs: number): number {
    let oldestMs = Number.NEGATIVE_INFINITY
    for (const { beganMs, ackedMs } of this.#of(key).all)
      if (ackedMs < sinceMs) oldestMs = Math.max(oldestMs, beganMs)
    return oldestMs
  }

  /** Returns whether the key may have a value that was current at or after `oldestMs`. */
  mayExist(key: string, oldestMs: number): boolean {
    for (const value of this.#values.values()) if (value.key === key && value.asOfMs >= oldestMs) return true
    return false
  }

  /**
   * Checks the value that a read returned. Returns a description of the violation if the value is unknown or older than
   * `oldestMs`, and undefined otherwise.
   */
  complaint(key: string, value: unknown, oldestMs: number): string | undefined {
    if (value === undefined || value === null) return undefined
    const known = this.#values.get(value as number)
    if (known?.key !== key) return `${key} is ${String(value)}, which nobody loaded or stored`
    if (known.asOfMs >= oldestMs) return undefined
    return `${key} is ${String(value)} as of ${known.asOfMs.toFixed(1)}, before a change at ${oldestMs.toFixed(1)}`
  }

  #value(key: string, asOfMs: number): number {
    this.#values.set(++this.#lastValue, { key, asOfMs })
    return this.#lastValue
  }

  #of(key: string): Changes {
    let changes = this.#changes.get(key)
    if (changes === undefined) {
      changes = { all: [], goneMs: Number.NEGATIVE_INFINITY, staleMs: Number.NEGATIVE_INFINITY }
      this.#changes.set(key, changes)
    }
    return changes
  }
}
