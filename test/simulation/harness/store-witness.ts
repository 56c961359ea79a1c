/**
 * Simulates a database, and checks what applications read from it. Every write has a unique number as its value.
 *
 * A write is *superseded* once another write that began after its acknowledgement has been acknowledged. The invariants
 * are:
 *
 * - No row is replaced by a write that was acknowledged before the row's write began.
 * - No read returns a superseded write. With write-through, no read returns a write that the database never had.
 * - After `flush`, and at the end, no row holds a superseded write.
 * - A write that was reported as refused is never stored.
 */

import { type DataStore, StoreRefusal, type StoreRow } from '../../../src/client/stores/data-store.ts'
import { type SeededRandom, uniform } from '../../../src/kernel/random.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import type { VirtualTime } from '../../../src/testing/virtual-time.ts'

export interface Value {
  readonly id: number
  readonly filler?: Uint8Array
}

export interface Write {
  readonly id: number
  readonly key: string
  readonly isDeletion: boolean
  /** Whether the database always refuses this write. */
  readonly isPoison: boolean
  readonly begunMs: number
  acknowledgedMs: number
  /** Whether the write is allowed to be missing, because the cluster has lost data since it began. */
  isExcused: boolean
  isReportedRefused: boolean
  wasStored: boolean
}

const NEVER = Number.POSITIVE_INFINITY

export class StoreWitness {
  isDown = false
  /** Whether the database is unreliable: statements may be slow, and may occasionally refuse a valid row. */
  isMoody = true
  readonly counts = { rows: 0, fenced: 0, refused: 0 }
  readonly #time: VirtualTime
  readonly #random: SeededRandom
  readonly #violation: (what: string) => void
  readonly #writes: Write[] = []
  readonly #rows = new Map<string, StoreRow<Value>>()
  readonly #owners: string[] = []

  constructor(time: VirtualTime, random: SeededRandom, violation: (what: string) => void) {
    this.#time = time
    this.#random = random
    this.#violation = violation
  }

  begin(key: string, isDeletion: boolean, isPoison: boolean): Write {
    const flags = { isExcused: false, isReportedRefused: false, wasStored: false }
    const times = { begunMs: this.#time.monotonicMs(), acknowledgedMs: NEVER }
    const write = { id: this.#writes.length, key, isDeletion, isPoison, ...times, ...flags }
    this.#writes.push(write)
    return write
  }

  /** Marks all writes so far as possibly lost, because a data loss may have destroyed them before they were flushed. */
  allowLossOfAllWrites(): void {
    for (const write of this.#writes) write.isExcused = true
  }

  row(key: string): Value | undefined {
    return this.#rows.get(key)?.value
  }

  /** Checks the value of `key` that was observed by a read or flush which began at `sinceMs`. */
  found(what: string, key: string, value: Value | undefined, sinceMs: number, mustBeStored: boolean): void {
    const ofKey = this.#writes.filter((write) => write.key === key)
    const newest = ofKey.findLast((write) => write.acknowledgedMs < sinceMs && !write.isExcused)
    const candidates = ofKey.filter((write) =>
      value === undefined ? write.isDeletion : write.id === value.id,
    )
    const isCurrent =
      newest === undefined
        ? value === undefined || candidates.length > 0
        : candidates.some((write) => write.acknowledgedMs >= newest.begunMs)
    if (!isCurrent)
      this.#violation(`${what} of ${key} shows ${value?.id}, but write ${newest?.id} was acknowledged before`)
    if (mustBeStored && value !== undefined && candidates[0]?.wasStored !== true)
      this.#violation(`${what} of ${key} shows ${value.id}, which the database never had`)
  }

  finish(): void {
    for (const { id, isReportedRefused, wasStored } of this.#writes)
      if (isReportedRefused && wasStored) this.#violation(`write ${id} was stored, but reported as refused`)
  }

  /** Returns a store through which the current process on `host` accesses the database. */
  storeOf(host: SimulatedHost): DataStore<Value> {
    const { life } = host
    const call = <T>(execute: () => T): Promise<T> =>
      new Promise((resolve, reject) => {
        // Use the global timer, so that the statement still executes if its caller has died or stopped waiting.
        this.#time.after(this.#delayMs(), () => {
          let answer: () => void
          try {
            if (this.isDown) throw new Error('the database is down')
            const result = execute()
            answer = () => resolve(result)
          } catch (error) {
            answer = () => reject(error)
          }
          this.#time.after(this.#delayMs(), () => host.life === life && host.receive(answer))
        })
      })
    return {
      load: (keys) =>
        call(() => new Map(keys.flatMap((key) => (this.row(key) ? [[key, this.row(key) as Value]] : [])))),
      write: (rows) => call(() => this.#write(rows)),
      generation: (owner) => call(() => this.#owners.indexOf(owner) + 1 || this.#owners.push(owner)),
    }
  }

  #write(rows: readonly StoreRow<Value>[]): void {
    const writeOf = (value: Value | undefined): Write | undefined => value && this.#writes[value.id]
    if (
      rows.some(({ value }) => writeOf(value)?.isPoison) ||
      (this.isMoody && uniform(this.#random) < 0.03)
    ) {
      this.counts.refused++
      throw new StoreRefusal('a constraint is violated')
    }
    for (const row of rows) {
      const held = this.#rows.get(row.key)
      if (held !== undefined && row.stamp <= held.stamp) {
        this.counts.fenced++
        continue
      }
      const [write, replaced] = [writeOf(row.value), writeOf(held?.value)]
      if (write !== undefined) write.wasStored = true
      if (write !== undefined && replaced !== undefined && write.acknowledgedMs < replaced.begunMs)
        this.#violation(`write ${write.id} of ${row.key} replaced the newer ${replaced.id}`)
      this.counts.rows++
      this.#rows.set(row.key, row)
    }
  }

  #delayMs(): number {
    return uniform(this.#random) * (this.isMoody && uniform(this.#random) < 0.03 ? 4000 : 8)
  }
}
