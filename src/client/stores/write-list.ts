/** `mset` and `mdelete` of a region with a store: each key is a write of its own, and a portion of them is under way. */

import { keysOf, sizeOf } from '../calls/members.ts'
import { PORTION } from './in-portions.ts'
import type { RegionStore } from './region-stores.ts'
import { type Place, WriteQueue } from './write-queue.ts'

/** A portion also ends when the client's pending values take so many bytes. */
const PORTION_BYTES = 64 * 1024 * 1024

/**
 * @param write never rejects
 * @param check throws after a portion if no further one is to be sent
 */
export async function writeList<T>(
  store: RegionStore,
  list: Iterable<T> | AsyncIterable<T>,
  write: (member: T, queue: WriteQueue) => Promise<void>,
  check: () => void = () => {},
): Promise<void> {
  const { core, region } = store.calls
  const started: Promise<void>[] = []
  let left = sizeOf(list)
  let { queue } = store
  let place: Promise<Place> | undefined
  let ended: (() => void) | undefined
  const isFull = (member: T): boolean => {
    if (left !== undefined) left--
    return started.push(write(member, queue)) === PORTION || core.pending.bytes > PORTION_BYTES
  }
  const rest = async (): Promise<void> => {
    if (left !== undefined && left > 0 && place === undefined) {
      // Later calls on its keys now wait for the list, so its own writes queue elsewhere.
      place = joinList(store, list)
      queue = new WriteQueue()
      await (await place).turn
    }
    await Promise.all(started.splice(0))
    check()
  }
  try {
    if (Symbol.iterator in list) {
      ended = core.order.of(region).writes.addSteps()
      for (const member of list) if (isFull(member)) await rest()
    } else for await (const member of list) if (isFull(member)) await rest()
    left = 0
    await rest()
  } finally {
    ended?.()
    void place?.then(({ leave }) => leave())
  }
}

/** Like other calls, it gets its place once the table's spelling of keys is known. */
function joinList({ link: { table }, queue }: RegionStore, list: object): Promise<Place> {
  const spelt = (key: unknown): string => (typeof key === 'string' ? (table?.spelt(key) ?? key) : '')
  const join = (): Place => queue.joinList(new Set(Array.from(keysOf(list), spelt)))
  return table?.opening()?.then(join) ?? Promise.resolve(join())
}
