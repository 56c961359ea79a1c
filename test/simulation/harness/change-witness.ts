/**
 * Knows of each loaded value when it was read from the database, and of each key when it was changed last. So it can tell
 * that a read returned a value from before a change that was acknowledged before the read began.
 */

/** When the last acknowledged changes began; −Infinity: there was none. */
interface Changes {
  /** Of changes of either kind: when they began, and when they were acknowledged. */
  readonly all: { readonly beganMs: number; readonly ackedMs: number }[]
  /** After it older values are gone. */
  goneMs: number
  /** After it they are stale. */
  staleMs: number
}

export class ChangeWitness {
  readonly #nowMs: () => number
  /** By value, when it was true: the time at which it was read, or at which the call that stored it had ended. */
  readonly #values = new Map<number, { readonly key: string; asOfMs: number }>()
  readonly #changes = new Map<string, Changes>()
  /** For each key, when a load last found no row. */
  readonly #absentAtMs = new Map<string, number>()
  #lastValue = 0

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs
  }

  get nowMs(): number {
    return this.#nowMs()
  }

  /** A value that is read from the database now. */
  loaded(key: string): number {
    return this.#value(key, this.#nowMs())
  }

  /** Records that a load has just found no row for the key. */
  foundNothing(key: string): void {
    this.#absentAtMs.set(key, this.#nowMs())
  }

  /** Returns what is wrong with a loading call that returned no value. A load that is new enough must have found none. */
  absenceComplaint(key: string, oldestMs: number): string | undefined {
    const atMs = this.#absentAtMs.get(key)
    if (atMs === undefined) return `${key} is absent, although every load has found it`
    if (atMs >= oldestMs) return undefined
    return `${key} is absent as of ${atMs.toFixed(1)}, before a change at ${oldestMs.toFixed(1)}`
  }

  /** A value that a call is about to store. */
  given(key: string): number {
    return this.#value(key, Number.POSITIVE_INFINITY)
  }

  /** The call that stored the value has ended, and nothing of it is under way any more. */
  settled(value: number): void {
    const known = this.#values.get(value)
    if (known !== undefined) known.asOfMs = this.#nowMs()
  }

  /** A change of these keys that began at `beganMs` was acknowledged. */
  changed(keys: readonly string[], beganMs: number, leavesStale = false): void {
    for (const key of keys) {
      const changes = this.#of(key)
      changes.all.push({ beganMs, ackedMs: this.#nowMs() })
      if (leavesStale) changes.staleMs = Math.max(changes.staleMs, beganMs)
      else changes.goneMs = Math.max(changes.goneMs, beganMs)
    }
  }

  /** For a read that begins now: how old its value may be. */
  oldestMs(key: string, acceptsStale: boolean): number {
    const { goneMs, staleMs } = this.#of(key)
    return acceptsStale ? goneMs : Math.max(goneMs, staleMs)
  }

  /** For an answer that may be as old as `sinceMs`: how old its value may be. */
  oldestSince(key: string, sinceMs: number): number {
    let oldestMs = Number.NEGATIVE_INFINITY
    for (const { beganMs, ackedMs } of this.#of(key).all)
      if (ackedMs < sinceMs) oldestMs = Math.max(oldestMs, beganMs)
    return oldestMs
  }

  /** Whether the key may have a value that is as new. */
  mayExist(key: string, oldestMs: number): boolean {
    for (const value of this.#values.values()) if (value.key === key && value.asOfMs >= oldestMs) return true
    return false
  }

  /** @returns what is wrong with the value that a read returned */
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
