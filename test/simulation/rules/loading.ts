/**
 * Scripted fault scenarios for fill leases, which give one client the right to load an entry. An entry is loaded only
 * once, and a value that was loaded before a change is never stored after that change.
 */

import { shown, text } from '../../support/clusters/cluster-bench.ts'
import type { RawClient } from '../../support/protocol/raw-client.ts'
import {
  fetchLease,
  fill,
  getWithTags,
  invalidate,
  renewFillLease,
} from '../../support/protocol/raw-loading.ts'
import { LINEARIZABLE, type RuleBench, type Schedule, schedule } from './schedule.ts'

/** Acquires the lease to load `key` for `client`, and returns its token. */
async function granted(bench: RuleBench, client: RawClient, key: string): Promise<number> {
  const token = await bench.run(fetchLease(client, key))
  if (token === undefined) throw new Error(`no lease to load ${key}`)
  return token
}

/**
 * Tries to store a value that was loaded before a change.
 * @returns a description of the failure if that value can be read afterwards
 */
async function storesOld(
  bench: RuleBench,
  client: RawClient,
  token: number,
  tags: readonly string[] = [],
): Promise<string | undefined> {
  await bench.run(fill(client, 'k', 'old', token, tags))
  const found = shown(await bench.run(client.get('k', LINEARIZABLE)))
  return found === 'absent' ? undefined : `what was loaded before the change is read after it: ${found}`
}

export const LOADING_SCHEDULES: readonly Schedule[] = [
  schedule(
    'the lease to load an entry is granted to one client at a time',
    ['one-load-at-a-time'],
    {},
    async (bench) => {
      await granted(bench, await bench.client(0), 'k')
      const second = await bench.run(fetchLease(await bench.client(0), 'k'))
      return second === undefined ? undefined : 'two clients load the same entry'
    },
  ),
  schedule(
    'a value loaded before a delete is not stored after it',
    ['write-ends-load', 'load-needs-token'],
    {},
    async (bench) => {
      const [loader, other] = [await bench.client(0), await bench.client(0)]
      const token = await granted(bench, loader, 'k')
      // The key has no entry yet, so this delete writes no log record.
      await bench.run(other.delete('k'))
      return storesOld(bench, loader, token)
    },
  ),
  schedule(
    'a value loaded before its tag was invalidated is not stored after it',
    ['tag-refuses-load'],
    {},
    async (bench) => {
      const [loader, other] = [await bench.client(0), await bench.client(0)]
      for (const graceMs of [0, 60_000]) {
        const token = await granted(bench, loader, 'k')
        await bench.run(invalidate(other, ['t'], graceMs))
        const harm = await storesOld(bench, loader, token, ['s', 't'])
        if (harm !== undefined) return harm
        await bench.run(other.delete('k'))
      }
      return undefined
    },
  ),
  schedule(
    'a read misses a loaded value if the read names a tag that was invalidated during the load',
    ['load-dated-by-grant'],
    {},
    async (bench) => {
      const [loader, other] = [await bench.client(0), await bench.client(0)]
      const token = await granted(bench, loader, 'k')
      await bench.time.advance(50)
      await bench.run(invalidate(other, ['page']))
      await bench.time.advance(50)
      await bench.run(fill(loader, 'k', 'old', token))
      const found = shown(await bench.run(getWithTags(other, 'k', ['page'])))
      return found === 'absent' ? undefined : `a value older than the invalidation is read: ${found}`
    },
  ),
  schedule(
    'the lease to load an entry ends when the primary loses the partition',
    ['fill-lease-ends-with-role'],
    {},
    async (bench) => {
      const loader = await bench.client(0)
      const token = await granted(bench, loader, 'k')
      bench.moveTo(1)
      await bench.waitFor(() => bench.serves(1) && !bench.serves(0))
      await bench.run((await bench.client(1)).delete('k'))
      await bench.run(renewFillLease(loader, 'k', token))
      bench.moveTo(0)
      await bench.waitFor(() => bench.serves(0))
      return storesOld(bench, loader, token)
    },
  ),
  schedule(
    'the lease to load an entry survives an epoch change if the primary stays the same',
    ['fill-lease-outlasts-epoch'],
    {},
    async (bench) => {
      const [loader, other] = [await bench.client(0), await bench.client(0)]
      await bench.run(other.set('j', text('v')))
      await granted(bench, loader, 'k')
      const { epoch } = bench
      bench.die(2)
      await bench.waitFor(() => (bench.replica(0)?.partitionEpoch ?? 0) > epoch && bench.hasLease(0))
      const second = await bench.run(fetchLease(other, 'k'))
      return second === undefined ? undefined : 'two clients load the same entry, and nothing has changed'
    },
  ),
]
