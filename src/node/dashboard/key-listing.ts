/** Lists the keys with a prefix or a pattern. A page ends after about KEYS_PER_PAGE keys, or after SEARCH_MS. */

import type { Cache } from '../../client/cache.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { KEYS_PER_PAGE, type ListedKeys } from '../../wire/dashboard.ts'

/** The time limit of a page. Without it, a pattern with few matches would make one request scan the whole region. */
const SEARCH_MS = 3_000

/**
 * @param cache has the caller's identity, so each node leaves out the keys that the caller may not read
 * @param searchText a pattern of `scan` if it contains `*`, and otherwise a literal prefix
 * @param cursor the cursor that the previous page returned, or '' for the first page
 */
export async function listKeys(
  cache: Pick<Cache, 'scan'>,
  scheduler: Scheduler,
  searchText: string,
  cursor: string,
): Promise<ListedKeys> {
  const search = new AbortController()
  const pattern = searchText.includes('*') ? searchText : `${searchText.replace(/[?[\]\\]/g, '\\$&')}*`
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
      // End the page only where the cursor has just moved, because a scan cannot resume within a batch.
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
