/**
 * Fetches the layout (the columns) of a store's table. Reads and writes of the region wait for the first attempt, and
 * proceed without the layout if that fails.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { Layout, TableSource } from './table-store.ts'

/** The least time between two attempts to read the layout while the database is unreachable. */
const RETRY_INTERVAL_MS = 1000

export class TableLink {
  readonly #source: TableSource
  readonly #clock: Clock
  readonly #readLayout: () => Promise<void>
  #currentAttempt: Promise<boolean> | undefined
  /** When the last attempt ended. */
  #lastAttemptEndMs: number | undefined

  /** @param readLayout calls `source.describe` with a time limit */
  constructor(source: TableSource, clock: Clock, readLayout: () => Promise<void>) {
    this.#source = source
    this.#clock = clock
    this.#readLayout = readLayout
  }

  get layout(): Layout | undefined {
    return this.#source.layout
  }

  /**
   * Returns the first attempt to read the layout while it runs, and undefined if calls need not wait. All calls get the
   * same promise, so they resume in order.
   */
  pendingFirstRead(): Promise<unknown> | undefined {
    if (this.#lastAttemptEndMs === undefined)
      return this.#currentAttempt ?? (this.layout === undefined ? this.refresh() : undefined)
    if (this.layout === undefined && this.#clock.monotonicMs() >= this.#lastAttemptEndMs + RETRY_INTERVAL_MS)
      void this.refresh()
    return undefined
  }

  /**
   * Reads the layout, and resolves to whether that worked. It never rejects, because loads and writes report errors.
   */
  refresh(): Promise<boolean> {
    const finishAttempt = (hasSucceeded: boolean): boolean => {
      this.#currentAttempt = undefined
      this.#lastAttemptEndMs = this.#clock.monotonicMs()
      return hasSucceeded
    }
    this.#currentAttempt ??= this.#readLayout().then(
      () => finishAttempt(true),
      () => finishAttempt(false),
    )
    return this.#currentAttempt
  }

  /** Whether the layout is known, and has no column for one of these members. */
  lacksAnyColumn(members: readonly string[]): boolean {
    const { layout } = this
    return layout !== undefined && members.some((name) => !layout.columnNumbers.has(name))
  }

  /** Returns the canonical spelling of a key, under which its row is cached. */
  canonicalKey(key: string): string {
    return typeof key === 'string' ? (this.layout?.canonicalKey(key) ?? key) : key
  }
}
