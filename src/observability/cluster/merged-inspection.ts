/** Merges what the nodes report of hot keys, big keys, slow calls and clients. Callers cut the lists to their limit. */

import type * as api from '../../wire/admin.ts'
import type { KeyMessage } from '../../wire/admin-inspection.ts'

/** Of a hot key, `nodeId` serves the most requests. */
export type OnNode<T> = T & { readonly nodeId: string }

/** Adds the rates of a key that several nodes serve. Hidden keys cannot be matched, and stay apart. The hottest first. */
export function mergedHotKeys(replies: readonly api.ListHotKeysReply[]): OnNode<api.HotKeyMessage>[] {
  const all = replies.flatMap(({ nodeId, keys }) => keys.map((key) => ({ ...key, nodeId })))
  return summed(all, 'perMinute', nameOf, (sum, one) => ({
    ...sum,
    perMinute: sum.perMinute + one.perMinute,
    writesPerMinute: sum.writesPerMinute + one.writesPerMinute,
    nearHitsPerMinute: sum.nearHitsPerMinute + one.nearHitsPerMinute,
  }))
}

/** The biggest first. After a handover, two nodes may report the same key. */
export function mergedBigKeys(replies: readonly api.ListBigKeysReply[]): OnNode<api.BigKeyMessage>[] {
  const all = replies.flatMap(({ nodeId, keys }) => keys.map((key) => ({ ...key, nodeId })))
  return summed(all, 'bytes', nameOf, (biggest) => biggest)
}

/** The newest first. */
export function mergedSlowCalls(replies: readonly api.ListSlowCallsReply[]): OnNode<api.SlowCallMessage>[] {
  return replies
    .flatMap(({ nodeId, calls }) => calls.map((call) => ({ ...call, nodeId })))
    .sort((a, b) => b.timeMs - a.timeMs)
}

/** Each client once, with its rate on all nodes together and its oldest connection. The busiest first. */
export function mergedClients(replies: readonly api.ListClientsReply[]): api.ClientMessage[] {
  return summed(
    replies.flatMap(({ clients }) => clients),
    'perSecond',
    ({ id }) => id,
    joinedClient,
  )
}

/** Two connections of one client. A node that does not name the path belongs to a release that has only node:http2. */
export function joinedClient(first: api.ClientMessage, other: api.ClientMessage): api.ClientMessage {
  const paths = new Set([first.path, other.path].map((path) => path || 'http2'))
  // An embedded member is local only to its own node.
  if (paths.size > 1) paths.delete('local')
  return {
    ...first,
    perSecond: first.perSecond + other.perSecond,
    connectedMs: Math.max(first.connectedMs, other.connectedMs),
    path: paths.size > 1 ? 'mixed' : [...paths].join(),
  }
}

function nameOf(one: KeyMessage): string | object {
  return one.hidden ? one : `${one.region}/${one.key}`
}

/** Folds items of the same identity into the largest of them, and sorts the results, the largest first. */
function summed<Size extends string, T extends Readonly<Record<Size, number>>>(
  items: T[],
  size: Size,
  identityOf: (item: T) => unknown,
  add: (sum: T, item: T) => T,
): T[] {
  const largestFirst = (a: T, b: T): number => b[size] - a[size]
  const sums = new Map<unknown, T>()
  for (const item of items.sort(largestFirst)) {
    const identity = identityOf(item)
    const sum = sums.get(identity)
    sums.set(identity, sum === undefined ? item : add(sum, item))
  }
  return [...sums.values()].sort(largestFirst)
}
