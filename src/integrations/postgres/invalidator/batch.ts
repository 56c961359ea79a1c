/**
 * Executes the invalidations in one batch of outbox rows. For each region, one call invalidates all tags, and another
 * call deletes all keys.
 *
 * An outbox row is deleted only when each of its tags and keys has been invalidated, or is so malformed that no entry
 * can have it. If the cache refuses a call, bisection finds the offending tag or key. All other tags and keys are still
 * invalidated, even if they are in the same row.
 */

import type { Cache } from '../../../client/cache.ts'
import type { CacheClient } from '../../../client/cache-client.ts'
import { CacheError, type ErrorCode, quoteKey, toCacheError } from '../../../kernel/errors.ts'
import type { Outbox, OutboxRow } from './outbox.ts'

export interface BatchParts {
  readonly cache: Cache
  readonly outbox: Outbox
  report(error: CacheError): void
}

/** The error codes for an invalid tag or key, which no entry can have. */
const IMPOSSIBLE: ReadonlySet<ErrorCode> = new Set(['INVALID_ARGUMENT', 'KEY_TOO_LARGE'])
/**
 * The error codes of refusals that persist until an operator acts. Any other error counts as a cluster failure, and
 * stops the processing of the outbox until the next attempt.
 */
const REFUSED: ReadonlySet<ErrorCode> = new Set(['UNKNOWN_REGION', 'PERMISSION_DENIED', 'UNSUPPORTED'])
/**
 * Forces quorum durability in every region. The outbox row is deleted after the invalidation, so an invalidation that
 * was lost in a failover could not be repeated.
 */
const DURABLY = { durability: 'quorum' } as const
/**
 * `KEYS_MAX` limits the keys per call. If the cache refuses a list of tags or keys, the list is split in half to find
 * the cause. Both halves are tried concurrently if the list has at most `SIDE_BY_SIDE_MAX` items.
 */
const KEYS_MAX = 1000
const SIDE_BY_SIDE_MAX = 256
/** How long the invalidation of keys waits for running write-through operations on those keys to finish. */
const WRITE_WAIT_MS = 250

/**
 * Executes the invalidations in the outbox rows. Finished rows are deleted, and rows that the cache refuses are marked
 * as failed.
 * @param isRetry whether the rows have failed before. A retried row is deleted if its region still does not exist,
 * because there is nothing to invalidate.
 * @throws CacheError if the cache or the database fails. A failure in one region is thrown only after the other regions
 * have been processed.
 */
export async function applyOutboxRows(
  parts: BatchParts,
  rows: readonly OutboxRow[],
  isRetry: boolean,
): Promise<void> {
  const byRegion = Map.groupBy(rows, ({ region }) => region)
  const done: OutboxRow[] = []
  const ends = await Promise.allSettled(
    [...byRegion].map(async ([region, own]) => {
      const { refused, error } = await invalidate(parts, region, own)
      const isGone = isRetry && error?.code === 'UNKNOWN_REGION'
      for (const row of own) if (isGone || !refused.has(row)) done.push(row)
      if (error === undefined || isGone) return
      parts.report(
        explained(error, `${refused.size} invalidations of the region ${quoteKey(region)} are set aside`),
      )
      await parts.outbox.setAside([...refused], error.message)
    }),
  )
  await parts.outbox.delete(done)
  for (const end of ends) if (end.status === 'rejected') throw end.reason
}

/**
 * Invalidates the tags and keys of one region's rows.
 * @returns the rows that the cache refused in whole or in part, and one of the errors
 */
async function invalidate(
  { cache, report }: BatchParts,
  name: string,
  rows: readonly OutboxRow[],
): Promise<{ refused: ReadonlySet<OutboxRow>; error: CacheError | undefined }> {
  const refused = new Set<OutboxRow>()
  let error: CacheError | undefined
  let impossible: CacheError | undefined
  const refuse = (reason: CacheError, some: readonly OutboxRow[]): void => {
    error = reason
    for (const row of some) refused.add(row)
  }
  const each = async (
    kind: 'tags' | 'keys',
    names: string[],
    send: (some: string[]) => Promise<unknown>,
  ): Promise<void> => {
    const [first] = names
    const reason = first === undefined ? undefined : await refusalOf(() => send(names))
    if (first === undefined || reason === undefined) return
    if (reason.code === 'UNKNOWN_REGION') refuse(reason, rows)
    else if (names.length > 1) {
      const halves = [names.slice(0, names.length >> 1), names.slice(names.length >> 1)]
      if (names.length <= SIDE_BY_SIDE_MAX) await Promise.all(halves.map((half) => each(kind, half, send)))
      else for (const half of halves) await each(kind, half, send)
    } else if (REFUSED.has(reason.code))
      refuse(
        reason,
        rows.filter((row) => row[kind].includes(first)),
      )
    else impossible = explained(reason, `${quoteKey(first)} is left out, because no entry can have it`)
  }
  const namesOf = (kind: 'tags' | 'keys'): string[] => [...new Set(rows.flatMap((row) => row[kind]))]

  const region = cache.region(name) as CacheClient<unknown>
  const deleteCopies = async (keys: string[]): Promise<void> => {
    await region.evictMany(keys, DURABLY)
    // Wait for running write-throughs of these keys, and then delete the keys again. A write-through may have committed
    // just before the change that is being invalidated, and would leave its outdated row in the cache.
    const late = await region.pendingWrites.awaitWritesThrough(keys, WRITE_WAIT_MS)
    if (late === undefined) return
    await region.evictMany(keys, DURABLY)
    const [first] = late
    if (first === undefined) return
    const lateKeys = new Set(late)
    refuse(
      new CacheError('TIMEOUT', `a write of ${quoteKey(first)} is still under way`),
      rows.filter((row) => row.keys.some((key) => lateKeys.has(key))),
    )
  }
  const invalidateKeys = async (keys: string[]): Promise<void> => {
    while (keys.length > 0) await each('keys', keys.splice(0, KEYS_MAX), deleteCopies)
  }
  const clears = rows.filter(({ clear }) => clear)
  const unclear = clears.length === 0 ? undefined : await refusalOf(() => region.clear(DURABLY))
  if (unclear !== undefined) refuse(unclear, clears)
  await Promise.all([
    each('tags', namesOf('tags'), (some) => region.invalidateTags(some)),
    invalidateKeys(namesOf('keys')),
  ])
  if (impossible !== undefined) report(impossible)
  return { refused, error }
}

/**
 * Runs the call. Returns the error if the cache refuses it permanently, or undefined on success. Throws any other
 * error.
 */
async function refusalOf(call: () => Promise<unknown>): Promise<CacheError | undefined> {
  try {
    await call()
    return undefined
  } catch (thrown) {
    const error = toCacheError(thrown)
    if (IMPOSSIBLE.has(error.code) || REFUSED.has(error.code)) return error
    throw error
  }
}

function explained(cause: CacheError, what: string): CacheError {
  return new CacheError(cause.code, `${what}: ${cause.message}`, { cause })
}
