/** Checks filters for events and audit actions, which name one kind (`region.dropped`) or a group (`region`). */

import { invalidArgument } from '../kernel/errors.ts'
import { isOfKind } from '../observability/event-log.ts'

/** @throws CacheError INVALID_ARGUMENT when a filter matches no known kind */
export function checkKinds(what: string, filters: readonly string[], known: readonly string[]): void {
  const wrong = filters.find((filter) => !known.some((kind) => isOfKind(kind, filter)))
  if (wrong !== undefined)
    throw invalidArgument(`there is no ${what} ${wrong}; use one of ${known.join(', ')}`)
}
