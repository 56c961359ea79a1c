/** Lists the keys with a prefix or a pattern. A page ends after about KEYS_PER_PAGE keys, or after SEARCH_MS. */

import type { Cache } from '../../client/cache.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { KEYS_PER_PAGE, type ListedKeys } from '../../wire/dashboard.ts'

/** A rare match would otherwise make one request search the whole region. */
const SEARCH_MS = 3_000

/**
 * @param cache speaks for the caller, so each node leaves out the keys that the caller may not read
 * @param typed a pattern of `scan` if it contains `*`, and otherwise a literal prefix
 * @param cursor of the page before; empty for the first
 */
export async function listKeys(
  cache: Pick<Cache, 'scan'>,
  scheduler: Scheduler,
  typed: string,
  cursor: string,
): Promise<ListedKeys> {
  const search = new AbortController()
  const pattern = typed.includes('*') ? typed : `${typed.replace(/[?[\]\\]/g, '\\$&')}*`
  const scan = cache.scan(pattern, {
    batchSize: KEYS_PER_PAGE,
    signal: search.signal,
    ...(cursor !== '' && { cursor }),
  })
  const keys: string[] = []
  const unfinished = (): ListedKeys => ({
    keys,
    next: { cursor: scan.cursor, share: scan.share },
  })
  const timer = scheduler.after(SEARCH_MS, () => search.abort())
  try {
    let position = scan.cursor
    for await (const key of scan) {
      // A later scan can continue only where the cursor has just moved.
      if (keys.length >= KEYS_PER_PAGE && scan.cursor !== position) return unfinished()
      position = scan.cursor
      keys.push(key)
    }
    return { keys, next: undefined }
  } catch (error) {
    if (search.signal.aborted) return unfinished()
    throw error
  } finally {
    timer.cancel()
  }
}
