/** Helpers that the PostgreSQL and Cassandra stores share, for errors, table names and abort signals. */

import { createHash } from 'node:crypto'
import { StoreRefusal } from '../../client/stores/data-store.ts'
import { abortedError, CacheError, invalidArgument, quoteKey } from '../../kernel/errors.ts'

/** Settles as `work` does, or rejects with ABORTED when the signal fires. `work` is not stopped. */
export function unlessAborted<T>(work: Promise<T>, signal: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(abortedError(signal))
    if (signal.aborted) abort()
    else signal.addEventListener('abort', abort, { once: true })
    work.finally(() => signal.removeEventListener('abort', abort)).then(resolve, reject)
  })
}

/** Quotes a name as an identifier for SQL or CQL. */
export function quoted(name: string): string {
  return `"${name.replaceAll('"', '""')}"`
}

/** Quotes a table name that is given as `table` or `schema.table`. */
export function quotedTable(table: string): string {
  const dot = table.indexOf('.')
  return dot < 0 ? quoted(table) : `${quoted(table.slice(0, dot))}.${quoted(table.slice(dot + 1))}`
}

/** Checks that an option is a non-empty string without NUL. @throws CacheError INVALID_ARGUMENT */
export function checkName(option: string, name: unknown): void {
  if (typeof name !== 'string' || name === '' || name.includes('\0'))
    throw invalidArgument(`${option} must be a name that is not empty`)
}

/**
 * Returns the name of an auxiliary table of `table`. If the name would be too long, a hash replaces the end of `table`.
 */
export function sideTableName(table: string, kind: 'stamps' | 'generations', bytesMax: number): string {
  const ending = `_cache_${kind}`
  if (Buffer.byteLength(table + ending) <= bytesMax) return table + ending
  const hashed = `_${createHash('sha256').update(table).digest('hex').slice(0, 8)}${ending}`
  return table.replace(/\W/g, '').slice(0, bytesMax - hashed.length) + hashed
}

export function refusal(
  place: string,
  rows: readonly { readonly key: string }[],
  reason: string,
  cause?: unknown,
  Refusal: typeof StoreRefusal = StoreRefusal,
): StoreRefusal {
  const [first] = rows
  const which = first !== undefined && rows.length === 1 ? `the row ${quoteKey(first.key)}` : 'a row'
  return new Refusal(
    `${place} refused ${which}: ${reason}; change the value or the table`,
    cause === undefined ? undefined : { cause },
  )
}

/** Creates the error for a configuration problem that an operator must fix. Writes are retried until then. */
export function misconfigured(place: string, problem: string, cause?: unknown): CacheError {
  return new CacheError('CONFIGURATION', `${place}: ${problem}`, { cause })
}

/** Optional packages are declared without versions, so npm may have given the application one that is too old. */
export function outdatedDriver(place: string, driver: string, version: string): CacheError {
  return misconfigured(
    place,
    `the package ${driver} is older than ${version}; run \`npm install ${driver}@latest\``,
  )
}

export function missingDriver(place: string, driver: string, cause: unknown): CacheError {
  return misconfigured(
    place,
    `the package ${driver} could not be loaded; run \`npm install ${driver}\``,
    cause,
  )
}

/**
 * Creates the error for a `generations` table that has lost its contents. That table supplies the high bits of the
 * numbers that order writes. The store must not restart the numbering at 1, because new writes would look older than
 * the stored rows and be ignored.
 */
export function lostGenerations(place: string, generations: string): CacheError {
  return misconfigured(
    place,
    `it has stamps, but ${generations} is empty; restore that table, or insert a generation above all earlier ones`,
  )
}

export function storeFailed(place: string, reason: string, cause: unknown): CacheError {
  const message = `${place} failed: ${reason}; check that the database is running and can be reached`
  return new CacheError('STORAGE_FAILED', message, { cause })
}

export function storeClosed(place: string): CacheError {
  return new CacheError('CLOSED', `the store of ${place} is closed: close it after the cache`)
}
