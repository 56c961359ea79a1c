/**
 * Merges the nodes' reports of hot keys, big keys, slow calls and clients. The merged lists are not truncated, so
 * callers must apply their own limit.
 */

import type * as api from '../../wire/services/admin.ts'
import type { KeyMessage } from '../../wire/services/admin-inspection.ts'

/** An item with the node that reported it. For a hot key, `nodeId` is the node that serves the most requests. */
export type OnNode<T> = T & { readonly nodeId: string }

/**
 * Merges the nodes' lists of hot keys, hottest first. If several nodes report the same key, their rates are summed.
 * Keys that are reported without their names cannot be matched, and stay separate.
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

/** Combines two connections of the same client. */
export function joinedClient(first: api.ClientMessage, other: api.ClientMessage): api.ClientMessage {
  const paths = new Set([first.path, other.path])
  // Ignore the in-process transport `local` if the client also uses a network transport. A client uses `local` only to
  // reach the node that is embedded in its own process.
  if (paths.size > 1) paths.delete('local')
  return {
    ...first,
    perSecond: first.perSecond + other.perSecond,
    connectedMs: Math.max(first.connectedMs, other.connectedMs),
    path: paths.size > 1 ? 'mixed' : [...paths].join(),
    relay: [...new Set([first.relay, other.relay].flatMap((ids) => (ids ? ids.split(', ') : [])))]
      .sort()
      .join(', '),
  }
}

function nameOf(one: KeyMessage): string | object {
  return one.hidden ? one : `${one.region}/${one.key}`
}

/**
 * Combines the items that have the same identity by calling `add`, starting with the largest item of each group.
 * Returns the results, largest first.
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
