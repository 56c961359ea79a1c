/**
 * Fetches the database statistics for the INFO command. There is one instance per login token.
 *
 * Many clients send INFO whenever they connect, so it must be fast and must not fail. A fetch therefore never rejects
 * and never waits for a failover, and several connections can share one fetch.
 */

import type { Stats } from '../../client/inspection/stats.ts'
import type { Clock } from '../../kernel/clock.ts'
import { toCacheError } from '../../kernel/errors.ts'
import type { Database } from '../data/database.ts'

/** The statistics by database number. A database is omitted if no node has reported its statistics. */
export type DatabaseStats = ReadonlyMap<number, Stats>

const TIMEOUT_MS = 500
/**
 * How long the proxy waits after PERMISSION_DENIED before it requests a database's statistics again. Without the pause,
 * the refused requests would clutter the nodes' audit logs.
 */
const REFUSED_MS = 60_000

export class Usage {
  readonly #clock: Clock
  readonly #databases: () => (readonly [number, Database | undefined])[]
  readonly #refusedUntilMs = new Map<number, number>()
  #last: { readonly sinceMs: number; readonly stats: Promise<DatabaseStats> } | undefined

  constructor(clock: Clock, databases: () => (readonly [number, Database | undefined])[]) {
    this.#clock = clock
    this.#databases = databases
  }

  read(ageMsMax: number): Promise<DatabaseStats> {
    const nowMs = this.#clock.monotonicMs()
    if (this.#last === undefined || nowMs - this.#last.sinceMs >= ageMsMax)
      this.#last = { sinceMs: nowMs, stats: this.#ask(nowMs) }
    return this.#last.stats
  }

  async #ask(nowMs: number): Promise<DatabaseStats> {
    const answers = this.#databases().map(async ([index, database]) => {
      if (database === undefined || nowMs < (this.#refusedUntilMs.get(index) ?? nowMs)) return []
      try {
        return [[index, await database.cache.stats({ timeout: TIMEOUT_MS })] as const]
      } catch (error) {
        if (toCacheError(error).code === 'PERMISSION_DENIED')
          this.#refusedUntilMs.set(index, nowMs + REFUSED_MS)
        return []
      }
    })
    return new Map((await Promise.all(answers)).flat())
  }
}
