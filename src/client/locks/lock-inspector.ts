/** Lists and breaks locks, for operators. */

import type { ListedLock } from '../../wire/locks.ts'
import { submitCall } from '../calls/call.ts'
import { DescribedCall } from '../calls/described-call.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { Target } from '../calls/target.ts'
import { describeLockPage, unlockCall } from './lock-calls.ts'

const CONCURRENT_PARTITIONS = 64
/**
 * UNLOCK carries the id of the attempt that took the lock. This id matches no client, and so marks a forced release.
 */
const OPERATOR_ATTEMPT = { client: '0000000000000000', number: 0 }

export class LockInspector {
  readonly #calls: RegionCalls

  constructor(calls: RegionCalls) {
    this.#calls = calls
  }

  /** All locks of the region that somebody holds. Keys are without the client's prefix. */
  async list(): Promise<ListedLock[]> {
    const { core, region } = this.#calls
    const partitions = region.partitions(core.router.topology)
    const found: ListedLock[] = []
    while (partitions.length > 0) {
      const lists = partitions
        .splice(0, CONCURRENT_PARTITIONS)
        .map((partition) => this.#listPartition(partition))
      found.push(...(await Promise.all(lists)).flat())
    }
    return found
      .filter(({ key }) => key.startsWith(region.prefix))
      .map((lock) => ({ ...lock, key: lock.key.slice(region.prefix.length) }))
  }

  /** The lock of this key, if somebody has it. */
  async find(key: string): Promise<ListedLock | undefined> {
    const { core, region } = this.#calls
    const target = new Target(core.router.topology)
    target.setKey(region, key)
    const found = (await this.#listPartition(target.partition)).find(
      (lock) => lock.key === region.prefix + key,
    )
    return found === undefined ? undefined : { ...found, key }
  }

  /** Releases the lock by force if its current grant has this token. Returns whether the lock was released. */
  async break({ key, token }: Pick<ListedLock, 'key' | 'token'>): Promise<boolean> {
    const { core, region } = this.#calls
    const { deadlineMs } = core.deadline(undefined)
    const basis = { operation: 'break', region, key, clock: core.ports.clock, deadlineMs }
    return submitCall(core, unlockCall(basis, OPERATOR_ATTEMPT, token))
  }

  async #listPartition(partition: number): Promise<ListedLock[]> {
    const { core, region } = this.#calls
    const found: ListedLock[] = []
    for (let cursor = 0; ;) {
      const call = new DescribedCall(core.deadline(undefined), describeLockPage(region, partition, cursor))
      const page = await submitCall(core, call)
      found.push(...page.locks)
      cursor = page.next
      if (cursor === 0) return found
    }
  }
}
