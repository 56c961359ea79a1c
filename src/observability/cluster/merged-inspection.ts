/** Merges what the nodes report of hot keys, big keys, slow calls and clients. Callers cut the lists to their limit. */

import type * as api from '../../wire/admin.ts'
import type { KeyMessage } from '../../wire/admin-inspection.ts'

/** An item with the node that reported it. For a hot key, `nodeId` is the node that serves the most requests. */
export type OnNode<T> = T & { readonly nodeId: string }

/**
 * Merges the hot keys, hottest first, and sums the rates of a key that several nodes serve. Keys whose names are hidden
 * cannot be matched, and remain separate.
 */
export function mergedHotKeys(replies: readonly api.ListHotKeysReply[]): OnNode<api.HotKeyMessage>[] {
  const all = replies.flatMap(({ nodeId, keys }) => keys.map((key) => ({ ...key, nodeId })))
  return summed(all, 'perMinute', nameOf, (sum, one) => ({
    ...sum,
    perMinute: sum.perMinute + one.perMinute,
    writesPerMinute: sum.writesPerMinute + one.writesPerMinute,
    nearHitsPerMinute: sum.nearHitsPerMinute + one.nearHitsPerMinute,
  }))
}

/**
 * Merges the big keys, biggest first. Removes duplicates, because two nodes may report a key after its partition has
 * moved.
 */
export function mergedBigKeys(replies: readonly api.ListBigKeysReply[]): OnNode<api.BigKeyMessage>[] {
  const all = replies.flatMap(({ nodeId, keys }) => keys.map((key) => ({ ...key, nodeId })))
  return summed(all, 'bytes', nameOf, (biggest) => biggest)
}

/** Merges the slow calls of all nodes, newest first. */
export function mergedSlowCalls(replies: readonly api.ListSlowCallsReply[]): OnNode<api.SlowCallMessage>[] {
  return replies
    .flatMap(({ nodeId, calls }) => calls.map((call) => ({ ...call, nodeId })))
    .sort((a, b) => b.timeMs - a.timeMs)
}

/**
 * Merges the clients, busiest first. Each client appears once, with its total rate and the age of its oldest
 * connection.
 */
export function mergedClients(replies: readonly api.ListClientsReply[]): api.ClientMessage[] {
  return summed(
    replies.flatMap(({ clients }) => clients),
    'perSecond',
    ({ id }) => id,
    joinedClient,
  )
}

/**
 * Combines two connections of the same client. A missing transport `path` counts as `http2`, because the releases that
 * omit this field support only node:http2.
 */
export function joinedClient(first: api.ClientMessage, other: api.ClientMessage): api.ClientMessage {
  const paths = new Set([first.path, other.path].map((path) => path || 'http2'))
  // Ignore the transport `local` if the client also uses another transport. The client of an embedded node uses `local`
  // only for that one node.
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

/**
 * Merges items with the same identity into the largest such item, and sorts the results in descending order of size.
 */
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
