/**
 * Applies the invalidations in the outbox table to the cache (docs/guide/loading-and-invalidating.md, "Invalidating
 * with the transaction"). A *pass* processes all rows that are waiting in the outbox.
 *
 * Invariants:
 * - A committed row is deleted only after its invalidation is acknowledged, so every invalidation is executed at least
 *   once despite failures.
 * - A pass that begins after a commit finishes that commit's rows, or finds them finished.
 * - A process runs one pass at a time.
 *
 * Repeating an invalidation is harmless, so any number of processes may run passes. A lock in the cache selects one
 * process to poll. The lock only reduces the load on the database, and correctness does not depend on it.
 */

import { setMaxListeners } from 'node:events'
import { systemClock } from '../../../adapters/system/clock.ts'
import { systemScheduler } from '../../../adapters/system/scheduler.ts'
import type { Cache } from '../../../client/cache.ts'
import type { CacheClient } from '../../../client/cache-client.ts'
import type { Lock } from '../../../client/locks/lock.ts'
import { refuseOtherVersion } from '../../../client/other-package.ts'
import { CacheError, invalidArgument, toCacheError } from '../../../kernel/errors.ts'
import { checkType, refuseUnknown } from '../../../kernel/option-checks.ts'
import { every } from '../../../kernel/scheduler.ts'
import { sleep, within } from '../../../kernel/timing/sleep.ts'
import { type Duration, parseDurationMs } from '../../../kernel/units.ts'
import { isCache } from '../../cache-source.ts'
import { checkName } from '../../stores/store-calls.ts'
import { Connections, type PostgresPool, sourceOf } from '../connections.ts'
import { applyOutboxRows, type BatchParts } from './batch.ts'
import { type Description, descriptionsOf, type InvalidationTrigger } from './descriptions.ts'
import { type InvalidatorStats, Outbox } from './outbox.ts'
import { outboxName } from './outbox-sql.ts'

/** The options of `postgresInvalidator`. Pass either `url` or `pool`, which must connect to the primary database. */
export interface PostgresInvalidatorOptions {
  /** The connection URL, such as `postgres://user:password@host:5432/database`. */
  readonly url?: string | undefined
  /** A `pg.Pool` of the application. The invalidator never closes it. */
  readonly pool?: PostgresPool | undefined
  /** The schema of the outbox table and its function. Default `public`. */
  readonly schema?: string | undefined
  /**
   * The same triggers that are passed to `invalidatorSql`. Only `check` uses this option, and an invalidator never
   * creates triggers.
   */
  readonly triggers?: readonly InvalidationTrigger[] | undefined
  /**
   * Called when the cache refuses an invalidation, when the outbox table has been dropped, and when the cache or the
   * database fails. By default, a process warning is emitted at most once a minute.
   */
  readonly onError?: ((error: CacheError) => void) | undefined
}

export interface PostgresInvalidator extends AsyncDisposable {
  /**
   * Resolves once all invalidations committed before the call are applied, except for rows that the cache refuses. If
   * the promise rejects, the rows stay in the outbox and are processed later.
   */
  flush(options?: { /** The time limit. Default: 10 s. */ readonly timeout?: Duration }): Promise<void>
  /** Returns statistics of the outbox. The figures come from the database, so they are the same in every process. */
  stats(): Promise<InvalidatorStats>
  /**
   * Compares the option `triggers` with the database. Rejects with a CONFIGURATION error that names each missing,
   * disabled or outdated trigger. Without that option, missing and outdated triggers cannot be detected.
   */
  check(): Promise<void>
  /**
   * Stops this invalidator and leaves the remaining rows to other invalidators. Closing the cache has the same effect.
   */
  close(): Promise<void>
}

const POLL_MS = 100
/** The number of polls between two checks for failed rows that are due for a retry. */
const POLLS_PER_RETRY = 10
/**
 * The delay before a failed outbox row is retried. A client without permission for the polling lock waits twice as
 * long, so that a client with more permissions can retry the row first.
 */
const RETRY_SECONDS = 5
const REST_AFTER_FAILURE_MS = 1000
const FLUSH_TIMEOUT_MS = 10_000
const WARNINGS_APART_MS = 60_000
/**
 * `LOCK_MS` is the time to live of the lock that selects the polling process, and `LOCK_STEP_MS` is the interval for
 * renewing or requesting that lock. If the holder is paused or cut off, another process takes over within the sum of
 * both times.
 */
const LOCK_MS = 2500
const LOCK_STEP_MS = 500
const ADVICE: Readonly<Record<string, string>> = {
  '3F000': 'create the schema, or correct the option `schema`',
  '42P01': 'run the SQL of invalidatorSql()',
  '25006': 'connect to the primary database, not to a replica',
}

/**
 * Starts invalidating the tags and keys that transactions pass to the SQL function `ringcache_invalidate`. Creates that
 * function and its outbox table whenever they are missing. `cache` must have the same `keyPrefix` and `longKeys` as the
 * clients that store the entries.
 * @throws CacheError INVALID_ARGUMENT for a wrong option. CONFIGURATION for a missing driver, schema or privilege, or
 * if row security hides the outbox. STORAGE_FAILED for other database failures.
 */
export async function postgresInvalidator<V>(
  cache: Cache<V>,
  options: PostgresInvalidatorOptions,
): Promise<PostgresInvalidator> {
  if (!isCache(Object(cache)))
    throw invalidArgument(
      'postgresInvalidator needs what connect() resolves to: postgresInvalidator(cache, { pool })',
    )
  refuseOtherVersion(cache, 'postgresInvalidator')
  const source = sourceOf('postgresInvalidator', options)
  refuseUnknown(options, ['url', 'pool', 'schema', 'triggers', 'onError'], 'postgresInvalidator')
  const { schema = 'public', triggers = [], onError } = options
  checkName('postgresInvalidator: schema', schema)
  if (onError !== undefined) checkType(onError, 'postgresInvalidator: onError', 'function')
  const descriptions = descriptionsOf('postgresInvalidator', schema, triggers)
  const connections = new Connections(`the PostgreSQL table ${outboxName(schema)}`, source, ADVICE)
  const invalidator = new Invalidator(cache as Cache, connections, schema, descriptions, onError)
  await invalidator.start()
  return invalidator
}

class Invalidator implements PostgresInvalidator {
  readonly #parts: BatchParts
  readonly #connections: Connections
  readonly #descriptions: readonly Description[]
  readonly #abort = new AbortController()
  #stopListening: (() => void) | undefined
  #running: Promise<void> | undefined
  /**
   * `#passes` resolves when all requested scans of the outbox have ended. `#next` is the scan that is queued but has
   * not begun, if any.
   */
  #passes: Promise<unknown> = Promise.resolve()
  #next: Promise<void> | undefined

  constructor(
    cache: Cache,
    connections: Connections,
    schema: string,
    descriptions: readonly Description[],
    onError: ((error: CacheError) => void) | undefined,
  ) {
    this.#connections = connections
    this.#descriptions = descriptions
    // Every running SQL statement adds a listener to this signal, so the limit on listeners is lifted.
    setMaxListeners(0, this.#abort.signal)
    const reporter = (): ((error: CacheError) => void) => {
      const tell = onError ?? rareWarnings()
      // Call the listener asynchronously, so that an exception from it does not end the polling.
      return (error) => systemScheduler.endOfTurn(() => tell(error))
    }
    // Give the outbox a separate reporter, with its own rate limit for warnings. The outbox reports each problem only
    // once, so the warning would be lost if other warnings had used up a shared limit.
    const outbox = new Outbox(connections, schema, this.#abort.signal, reporter())
    this.#parts = { cache, outbox, report: reporter() }
  }

  async start(): Promise<void> {
    const { cache, outbox } = this.#parts
    try {
      await outbox.open()
      if (cache.status === 'closed') throw new CacheError('CLOSED', 'the client is closed')
    } catch (error) {
      await this.close()
      throw error
    }
    this.#stopListening = cache.on('closed', () => void this.close())
    this.#running = this.#run()
  }

  async flush(options: { readonly timeout?: Duration } = {}): Promise<void> {
    refuseUnknown(options, ['timeout'], 'flush')
    const limitMs = parseDurationMs(options?.timeout ?? FLUSH_TIMEOUT_MS, 'timeout')
    const late = `the outbox was not worked off within ${limitMs} ms; its invalidations follow later`
    return within(systemScheduler, limitMs, this.#pass(), () =>
      Promise.reject(new CacheError('TIMEOUT', late)),
    )
  }

  stats(): Promise<InvalidatorStats> {
    return this.#parts.outbox.stats()
  }

  check(): Promise<void> {
    return this.#parts.outbox.check(this.#descriptions)
  }

  async close(): Promise<void> {
    this.#abort.abort()
    this.#stopListening?.()
    await this.#running
    await this.#passes
    await this.#connections.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /**
   * Competes for the polling lock, and polls the outbox while holding the lock, until the invalidator is closed. After
   * a failure, this process releases the lock so that a process that can still reach the database takes over.
   */
  async #run(): Promise<void> {
    const { signal } = this.#abort
    while (!signal.aborted) {
      try {
        await this.#acquireLockAndPoll()
      } catch (thrown) {
        const error = toCacheError(thrown)
        if (signal.aborted || this.#parts.cache.status === 'closed') return
        this.#parts.report(error)
        await sleep(systemScheduler, REST_AFTER_FAILURE_MS, signal).catch(() => {})
      }
    }
  }

  /** Waits for the polling lock, and then polls until the lock is lost. */
  async #acquireLockAndPoll(): Promise<void> {
    const { cache, outbox } = this.#parts
    const { signal } = this.#abort
    const identity = await outbox.identity()
    const key = `ringcache-invalidator:${identity}`
    try {
      // Use `tryLock` in a loop. Waiting in `lock` or running inside `withLock` would count as a call in progress, and
      // would block `close({ drain: true })`.
      for (; ; await sleep(systemScheduler, LOCK_STEP_MS, signal)) {
        await using lock = await cache.tryLock(key, { ttl: `${LOCK_MS}ms`, signal })
        if (lock !== undefined)
          return identity === (await outbox.identity()) ? await this.#poll(lock) : undefined
        // If the lock was refused although no process holds it, process the outbox without the lock. This happens for
        // half a minute after the lock's partition has restarted without its data.
        if ((await (cache as CacheClient<unknown>).locks.find(key)) === undefined) await this.#pass()
      }
    } catch (error) {
      // If this client is not permitted to take the lock, process the outbox anyway, so that entries do not stay
      // outdated.
      if (toCacheError(error).code === 'PERMISSION_DENIED')
        await this.#pass().then(() => this.#retry(2 * RETRY_SECONDS))
      throw error
    }
  }

  async #poll(lock: Lock): Promise<void> {
    const extending = every(systemScheduler, LOCK_STEP_MS, () => void lock.extend().catch(() => {}))
    try {
      for (let polls = 0; !lock.signal.aborted; polls++) {
        await this.#pass()
        // If there were failed rows to retry, decrement `polls`, so that the next poll looks for more such rows.
        if (polls % POLLS_PER_RETRY === 0 && (await this.#retry(RETRY_SECONDS))) polls--
        await sleep(systemScheduler, POLL_MS, this.#abort.signal)
      }
    } finally {
      extending.cancel()
    }
  }

  /** Retries rows that failed more than `seconds` ago. Returns whether there were any such rows. */
  async #retry(seconds: number): Promise<boolean> {
    const rows = await this.#parts.outbox.due(seconds)
    await applyOutboxRows(this.#parts, rows, true)
    return rows.length > 0
  }

  /**
   * Requests a scan that processes all waiting outbox rows, and resolves when that scan ends. A caller never joins a
   * scan that is already running. Instead, all waiting callers share the next scan.
   */
  #pass(): Promise<void> {
    if (this.#next !== undefined) return this.#next
    const next = this.#passes.then(() => {
      this.#next = undefined
      return this.#drainOutbox()
    })
    this.#next = next
    this.#passes = next.catch(() => {})
    return next
  }

  /**
   * Processes the waiting rows in batches. Stops at the highest id that existed when the first batch was read, so that
   * the loop ends even if rows keep being added.
   */
  async #drainOutbox(): Promise<void> {
    let lastId: bigint | undefined
    for (let afterId = 0n; lastId === undefined || afterId < lastId;) {
      const batch = await this.#parts.outbox.waiting(String(afterId))
      if (batch === undefined) return
      lastId ??= BigInt(batch.lastId)
      await applyOutboxRows(this.#parts, batch.rows, false)
      afterId = BigInt(batch.rows.at(-1)?.id ?? lastId)
    }
  }
}

function rareWarnings(): (error: CacheError) => void {
  let warnedMs = Number.NEGATIVE_INFINITY
  return ({ message }) => {
    if (systemClock.monotonicMs() - warnedMs < WARNINGS_APART_MS) return
    warnedMs = systemClock.monotonicMs()
    process.emitWarning(
      `postgresInvalidator: ${message} (give onError to learn of each failure)`,
      'CacheWarning',
    )
  }
}
