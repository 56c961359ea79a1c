/**
 * Calls every method of the client with automatically generated wrong arguments. Each call must either fail with
 * INVALID_ARGUMENT and change nothing, or have the same result and effect as the call that the user intended.
 */

import { isDeepStrictEqual } from 'node:util'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { partitioner } from '../../../src/client/partitioner.ts'
import { IgnoredArguments } from '../../../src/kernel/option-checks.ts'
import { mistakesOf, subjectOf, VALUE, validArgumentsOf } from '../../support/clients/mistaken-calls.ts'
import { WatchedTable } from '../../support/databases/watched-table.ts'
import { isFull } from '../../support/runner/test-size.ts'
import { openStored } from './stores/stored-cluster.ts'

const STORES = [
  { write: undefined, isTable: false },
  { write: 'through', isTable: false },
  { write: 'behind', isTable: false },
  { write: 'through', isTable: true },
  { write: 'behind', isTable: true },
] as const
const SETUPS = [false, true]
  .flatMap((nearCache) =>
    STORES.flatMap((store) => ['', 'p:'].map((keyPrefix) => ({ nearCache, ...store, keyPrefix }))),
  )
  .filter((_, index) => isFull || index === 10 || index === 3)

async function openSubject({ nearCache, write, isTable, keyPrefix }: (typeof SETUPS)[number]) {
  const table = isTable ? new WatchedTable({ name: null }) : undefined
  const { users, copies, store, run, requests, connect } = await openStored({
    region: write === undefined ? {} : { write },
    options: table ? { store: table } : {},
    connect: { nearCache, keyPrefix, encryption: { keys: [{ id: 'one', key: Buffer.alloc(32, 1) }] } },
    cluster: { nodes: 1 },
  })
  const cache = write === undefined ? copies : users
  const partitioned = partitioner(cache, { partitionKey: () => 'users' })
  const flush = write === 'behind' ? () => users.flush() : undefined
  return subjectOf({ cache, copies, run, requests, connect, partitioned, rows: (table ?? store).rows, flush })
}

describe.each(SETUPS)('near cache $nearCache, write $write, table $isTable, prefix $keyPrefix', (setup) => {
  it('every method either rejects a mistaken argument or behaves like the intended call', async () => {
    const warn = vi.spyOn(IgnoredArguments.prototype, 'warn').mockImplementation(() => {})
    onTestFinished(() => warn.mockRestore())
    const { paths, attempt } = await openSubject(setup)
    const faults: string[] = []
    for (const path of paths) {
      const args = validArgumentsOf(path)
      if (args === undefined) {
        faults.push(`${path}: add a row for this method`)
        continue
      }
      const { error, result } = await attempt(path, args)
      // The call with correct arguments must succeed, except that a region with a store refuses some methods
      // altogether.
      if (error !== undefined && !result?.includes('copies of rows'))
        faults.push(`${path}: the row fails: ${result}`)
      for (const { title, position, wrong, meanings, args: wrongArgs } of mistakesOf(path, args)) {
        warn.mockClear()
        const outcome = await attempt(path, wrongArgs)
        const isRefused =
          outcome.error === 'INVALID_ARGUMENT' ||
          (outcome.error === 'SERIALIZATION' && args[position] === VALUE)
        if (isRefused && outcome.change === undefined) continue
        // If a call accepts an unawaited promise as an argument, require a warning. Comparing results is not enough,
        // because some arguments have no effect that this test can see.
        const isUnnoticed = wrong instanceof Promise && warn.mock.calls.length === 0
        let isMeant = false
        if (outcome.error === undefined && !isUnnoticed)
          for (const meant of meanings) isMeant ||= isDeepStrictEqual(outcome, await attempt(path, meant))
        // A load returns its value despite wrong tags or roles, but must not store the value without them.
        if (/getOrSet(Many)?$/.test(path) && /^(tags|accessControl) /.test(title))
          isMeant ||= outcome.result === result && outcome.change === undefined
        if (path === 'peek' && !setup.nearCache) isMeant ||= outcome.error === undefined
        if (!isMeant) faults.push(`${path}: ${title}: ${outcome.error ?? 'succeeded'}: ${outcome.result}`)
      }
    }
    expect(faults.join('\n')).toBe('')
  }, 300_000)
})
