/**
 * Carries the rows of the outbox to the cache (docs/guide/loading-and-invalidating.md, "Invalidating with the transaction").
 *
 * Invariants:
 * - A committed row is deleted only after its invalidation is acknowledged. So whatever fails, it is carried out at least once.
 * - A pass that begins after a commit finishes that commit's rows, or finds them finished.
 * - A process runs one pass at a time.
 *
 * Repeating an invalidation is harmless, so any number of processes may run passes. A lock in the cache lets one of them poll,
 * which only spares the database: nothing relies on it.
 */

import { setMaxListeners } from 'node:events'
import { systemClock } from '../../../adapters/system/clock.ts'
import { systemScheduler } from '../../../adapters/system/scheduler.ts'
import type { Cache } from '../../../client/cache.ts'
import type { CacheClient } from '../../../client/cache-client.ts'
import type { Lock } from '../../../client/locks/lock.ts'
import { CacheError, invalidArgument, toCacheError } from '../../../kernel/errors.ts'
import { checkType, refuseUnknown } from '../../../kernel/option-checks.ts'
import { every } from '../../../kernel/scheduler.ts'
import { sleep, within } from '../../../kernel/sleep.ts'
import { type Duration, parseDurationMs } from '../../../kernel/units.ts'
import { isCache } from '../../cache-source.ts'
import { checkName } from '../../stores/store-calls.ts'
import { Connections, type PostgresPool, sourceOf } from '../connections.ts'
import { type BatchParts, carryOut } from './batch.ts'
import { type Description, descriptionsOf, type InvalidationTrigger } from './descriptions.ts'
import { type InvalidatorStats, Outbox } from './outbox.ts'
import { outboxName } from './outbox-sql.ts'

/** Give either `url` or `pool`, of the primary database. */
export interface PostgresInvalidatorOptions {
  /** Such as `postgres://user:password@host:5432/database`. */
  readonly url?: string | undefined
  /** A `pg.Pool` of the application. The invalidator never closes it. */
  readonly pool?: PostgresPool | undefined
  /** The schema of the outbox table and its function. Default `public`. */
  readonly schema?: string | undefined
  /** As for `invalidatorSql`. Only `check` uses them: an invalidator never creates triggers. */
  readonly triggers?: readonly InvalidationTrigger[] | undefined
  /**
   * Told of refused rows, of a dropped outbox, and of failures of the cache or the database. Default: a warning of the process,
   * at most one a minute.
   */
  readonly onError?: ((error: CacheError) => void) | undefined
}

export interface PostgresInvalidator extends AsyncDisposable {
  /**
   * Resolves once everything that was committed before the call is invalidated, except rows that the cache refuses. If it
   * rejects, the rows stay and are carried out later.
   */
  flush(options?: { /** Default 10 s. */ readonly timeout?: Duration }): Promise<void>
  /** Asks the database, so it is the same in every process. */
  stats(): Promise<InvalidatorStats>
  /**
   * Compares the option `triggers` with the database. Rejects with CONFIGURATION, and names each trigger that is missing,
   * disabled or outdated. Without that option, it cannot know which are missing or outdated.
   */
  check(): Promise<void>
  /** Ends it, and leaves the remaining rows to other invalidators. Closing the cache does so, too. */
  close(): Promise<void>
}

const POLL_MS = 100
/** Polls between two looks for failed rows that are due. */
const POLLS_PER_RETRY = 10
/** A client without the lock waits twice as long, so that one with more rights comes first. */
const RETRY_SECONDS = 5
const REST_AFTER_FAILURE_MS = 1000
const FLUSH_TIMEOUT_MS = 10_000
const WARNINGS_APART_MS = 60_000
/** Another process takes over from one that is paused or cut off after the sum of these. */
const LOCK_MS = 2500
const LOCK_STEP_MS = 500
const ADVICE: Readonly<Record<string, string>> = {
  '3F000': 'create the schema, or correct the option `schema`',
  '42P01': 'run the SQL of invalidatorSql()',
  '25006': 'connect to the primary database, not to a replica',
}

/**
 * Starts to invalidate what transactions name with `ringcache_invalidate`. Creates that function and its table if they are
 * missing, also later. The client needs the `keyPrefix` and `longKeys` of those that store the entries.
 * @throws CacheError INVALID_ARGUMENT, CONFIGURATION for a missing driver, schema or privilege or for row security, STORAGE_FAILED
 */
export async function postgresInvalidator<V>(
  cache: Cache<V>,
  options: PostgresInvalidatorOptions,
): Promise<PostgresInvalidator> {
  if (!isCache(Object(cache)))
    throw invalidArgument(
      'postgresInvalidator needs what connect() resolves to: postgresInvalidator(cache, { pool })',
    )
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
  /** The end of the last pass that was asked for, and that pass while it has not begun. */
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
    // Each statement under way listens.
    setMaxListeners(0, this.#abort.signal)
    const reporter = (): ((error: CacheError) => void) => {
      const tell = onError ?? rareWarnings()
      // A listener that throws must not end the polling.
      return (error) => systemScheduler.endOfTurn(() => tell(error))
    }
    // The outbox reports each finding once, so no other warning may suppress it.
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
    const limitMs = parseDurationMs(options.timeout ?? FLUSH_TIMEOUT_MS, 'timeout')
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

  /** Whoever fails gives up the lock, since another process may reach the database. */
  async #run(): Promise<void> {
    const { signal } = this.#abort
    while (!signal.aborted) {
      try {
        await this.#awaitTurn()
      } catch (thrown) {
        const error = toCacheError(thrown)
        if (signal.aborted || this.#parts.cache.status === 'closed') return
        this.#parts.report(error)
        await sleep(systemScheduler, REST_AFTER_FAILURE_MS, signal).catch(() => {})
      }
    }
  }

  /** Returns after a period as the process that polls. */
  async #awaitTurn(): Promise<void> {
    const { cache, outbox } = this.#parts
    const { signal } = this.#abort
    const identity = await outbox.identity()
    const key = `ringcache-invalidator:${identity}`
    try {
      // A call that waits for the lock, or runs under it, would hold up `close({ drain: true })`.
      for (; ; await sleep(systemScheduler, LOCK_STEP_MS, signal)) {
        await using lock = await cache.tryLock(key, { ttl: LOCK_MS, signal })
        if (lock !== undefined)
          return identity === (await outbox.identity()) ? await this.#poll(lock) : undefined
        // A partition that has started over grants no lock for half a minute.
        if ((await (cache as CacheClient<unknown>).locks.find(key)) === undefined) await this.#pass()
      }
    } catch (error) {
      // Without the right to the lock, entries must not stay outdated either.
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
        // After failed rows were found, it looks again at once.
        if (polls % POLLS_PER_RETRY === 0 && (await this.#retry(RETRY_SECONDS))) polls--
        await sleep(systemScheduler, POLL_MS, this.#abort.signal)
      }
    } finally {
      extending.cancel()
    }
  }

  /** @returns whether failed rows were due */
  async #retry(seconds: number): Promise<boolean> {
    const rows = await this.#parts.outbox.due(seconds)
    await carryOut(this.#parts, rows, true)
    return rows.length > 0
  }

  /** Resolves at the end of a pass that begins after this call. Those who ask meanwhile share it. */
  #pass(): Promise<void> {
    if (this.#next !== undefined) return this.#next
    const next = this.#passes.then(() => {
      this.#next = undefined
      return this.#workOff()
    })
    this.#next = next
    this.#passes = next.catch(() => {})
    return next
  }

  /** Ends at the highest id that its first batch saw, however fast rows are added. */
  async #workOff(): Promise<void> {
    let lastId: bigint | undefined
    for (let afterId = 0n; lastId === undefined || afterId < lastId; ) {
      const batch = await this.#parts.outbox.waiting(String(afterId))
      if (batch === undefined) return
      lastId ??= BigInt(batch.lastId)
      await carryOut(this.#parts, batch.rows, false)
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
