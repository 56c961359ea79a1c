import type { Cache } from '../../../../src/client/cache.ts'
import type { CacheClient } from '../../../../src/client/cache-client.ts'
import type { Row } from '../../../../src/client/stores/local-times.ts'
import type { PendingRecord } from '../../../../src/client/stores/pending-records.ts'
import type { WriteMode } from '../../../../src/topology/region-settings.ts'
import { WatchedTable } from '../../../support/databases/watched-table.ts'
import { openStored, type Setup, type Stored } from './stored-cluster.ts'

export const ADA: Row = { name: 'Ada', city: 'London', role: 'admin' }

export interface StoredTable extends Omit<Stored, 'store'> {
  readonly table: WatchedTable
  /** Opens the same region and table through a second client, as another process would. */
  other(options?: Setup['options']): Promise<Stored['users']>
  records(state: 'pending' | 'failed'): Promise<PendingRecord[]>
}

/** Works like `openStored`, but the store is a simulated table whose row `a` initially holds `ADA`. */
export async function openTable(write: WriteMode, setup: Setup = {}): Promise<StoredTable> {
  const table = new WatchedTable({ name: null, city: null, role: 'guest' }, { a: ADA })
  const options = { ...setup.options, store: table }
  const own = await openStored({ ...setup, region: { write, ...setup.region }, options })
  return {
    ...own,
    table,
    async other(given) {
      const cache = await own.connect(setup.connect)
      cache.on('storeError', () => {})
      return cache.region('users', { ...options, ...given })
    },
    records: (state) => own.run(listPendingRecords(own.copies, state)),
  }
}

export async function listPendingRecords(
  cache: Cache,
  state: 'pending' | 'failed',
): Promise<PendingRecord[]> {
  const records = []
  for await (const page of (cache as CacheClient).pendingWrites.list(state)) records.push(...page)
  return records
}
