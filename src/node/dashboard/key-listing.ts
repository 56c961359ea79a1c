/** Lists the keys that match a prefix or a pattern, in pages that are limited in both size and time. */

import type { Cache } from '../../client/cache.ts'
import { escapeGlob } from '../../kernel/glob/escape-glob.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { KEYS_PER_PAGE, type ListedKeys } from '../../wire/services/dashboard.ts'

/** The time limit of a page. Without it, a pattern with few matches would make one request scan the whole region. */
const PAGE_TIMEOUT_MS = 3_000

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
  const controller = new AbortController()
  const pattern = searchText.includes('*') ? searchText : `${escapeGlob(searchText)}*`
  const scan = cache.scan(pattern, {
    batchSize: KEYS_PER_PAGE,
    signal: controller.signal,
    ...(cursor !== '' && { cursor }),
  })
  const keys: string[] = []
  const pageWithCursor = (): ListedKeys => ({
    keys,
    next: { cursor: scan.cursor, share: scan.share },
  })
  const timer = scheduler.after(PAGE_TIMEOUT_MS, () => controller.abort())
  try {
    let previousCursor = scan.cursor
    for await (const key of scan) {
      // End the page only where the cursor has just moved, because a scan cannot resume within a batch.
      if (keys.length >= KEYS_PER_PAGE && scan.cursor !== previousCursor) return pageWithCursor()
      previousCursor = scan.cursor
      keys.push(key)
    }
    return { keys, next: undefined }
  } catch (error) {
    if (controller.signal.aborted) return pageWithCursor()
    throw error
  } finally {
    timer.cancel()
  }
}
