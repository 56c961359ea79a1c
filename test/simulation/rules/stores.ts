/**
 * Scripted fault scenarios for regions that are backed by a database. The cache and the database must agree, and no
 * acknowledged write may be lost or replaced by an older write.
 */

import { isDeepStrictEqual } from 'node:util'
import type { Row } from '../../../src/client/stores/local-times.ts'
import type { Rule } from '../../../src/kernel/rule-switch.ts'
import type { WriteMode } from '../../../src/topology/region-settings.ts'
import { WatchedStore } from '../../support/databases/watched-store.ts'
import { WatchedTable } from '../../support/databases/watched-table.ts'
import { recreateRegion } from '../harness/recreated-region.ts'
import { clusterSchedule, type RuleCluster } from './cluster-schedule.ts'
import type { Schedule } from './schedule.ts'

type Bench = Awaited<ReturnType<typeof benchOf>>

async function benchOf(cluster: RuleCluster) {
  const store = new WatchedStore<string>({ k: 'old' })
  const open = async (host: string) => {
    const cache = await cluster.connect({}, host)
    cache.on('storeError', () => {})
    return cache.region('rows', { store, flushInterval: '1h' })
  }
  const [first, second] = [await open('first'), await open('second')]
  const run = <T>(promise: Promise<T>) => cluster.run(promise)
  /**
   * Lets a started call run until it ends or blocks.
   * @returns a function that waits for the call to end
   */
  const begin = async (call: Promise<unknown>) => {
    const end = call.then(
      () => 'done',
      (error) => error.code as string,
    )
    await cluster.time.advance(100)
    return () => run(end)
  }
  /** @returns a description of the failure if a read of `k` does not return `expected` */
  const reads = async (expected: string | undefined) => {
    const found = await run(second.get('k'))
    return found === expected ? undefined : `${found} is read instead of ${expected}`
  }
  const primary = cluster.node(cluster.record.partitions[0]?.primary ?? 0)
  return {
    cluster,
    store,
    first,
    second,
    run,
    begin,
    reads,
    primary,
    pass: (ms: number) => cluster.time.advance(ms),
  }
}

function storeSchedule(
  what: string,
  rule: Rule,
  write: WriteMode,
  act: (bench: Bench) => Promise<string | undefined>,
): Schedule {
  const snapshots = { intervalMs: 1000, onStop: false, keepFulls: 1, bytesPerSecond: 0 }
  const node = {
    partitionCount: 1,
    onMajorityLoss: 'serve',
    ...(rule === 'clear-after-loss' && { snapshots }),
  } as const
  return clusterSchedule(what, [rule], { regions: [{}, { name: 'rows', write }], node }, async (cluster) =>
    act(await benchOf(cluster)),
  )
}

/**
 * Builds a test scenario in which two clients write to the row `k` of a table, and the second client then flushes the
 * pending writes to the database.
 */
function tableSchedule(what: string, rule: Rule, first: Row | undefined, expected: Row): Schedule {
  return clusterSchedule(
    what,
    [rule],
    { regions: [{}, { name: 'rows', write: 'behind' }] },
    async (cluster) => {
      const store = new WatchedTable({ a: null, b: null }, { k: { a: 'old', b: 'old' } })
      const open = async (host: string) => (await cluster.connect({}, host)).region('rows', { store })
      const [one, other] = [await open('first'), await open('second')]
      await cluster.run<unknown>(first === undefined ? one.delete('k') : one.set('k', first))
      await cluster.run(other.set('k', { b: 'new' }))
      await cluster.run(other.flush())
      const row = store.rows.get('k')
      return isDeepStrictEqual(row, expected) ? undefined : `the row is ${JSON.stringify(row)}`
    },
  )
}

async function loseAllMemory({ cluster, pass }: Bench): Promise<void> {
  for (const node of cluster.nodes) cluster.killNode(node)
  for (const node of cluster.nodes) cluster.startNode(node)
  await cluster.waitFor(() => cluster.isServing(), 60_000)
  await pass(1000)
}

export const STORE_SCHEDULES: readonly Schedule[] = [
  storeSchedule(
    'a read returns an unflushed write-behind value after the cache is cleared',
    'read-sees-record',
    'behind',
    async ({ first, run, reads }) => {
      await run(first.set('k', 'new'))
      await run(first.clear())
      return reads('new')
    },
  ),
  storeSchedule(
    'a write-behind client that cannot reach the cluster does not read an outdated row from the store',
    'behind-needs-cluster',
    'behind',
    async ({ cluster, first, run }) => {
      await run(first.set('k', 'new'))
      for (const { nodeId } of cluster.nodes) cluster.network.cut('first', nodeId)
      return (await run(first.get('k').catch(() => 'failed'))) === 'old' ? 'the old row is read' : undefined
    },
  ),
  storeSchedule(
    'a write that is rolled back does not reach the store',
    'flush-committed',
    'behind',
    async (bench) => {
      const { cluster, store, first, second, run, begin, primary, pass } = bench
      await run(first.set('other', 'makes the partition worth a visit'))
      // Block the flush in its call to `store.generation`. At that point, the flush has found the partition but has not
      // yet listed the pending writes.
      const list = store.hold('beforeGeneration')
      await begin(second.flush())
      for (const { nodeId } of cluster.nodes)
        if (nodeId !== primary.nodeId) cluster.network.cut(primary.nodeId, nodeId)
      await begin(first.set('k', 'new'))
      cluster.clientHost('first').crash()
      list()
      await pass(50)
      cluster.killNode(primary)
      await pass(3000)
      return store.rows.get('k') === 'old' ? undefined : 'the store has a write that no quorum holds'
    },
  ),
  storeSchedule(
    'a write that arrives during a flush stays pending until the next flush',
    'settle-names-version',
    'behind',
    async (bench) => {
      const { store, first, second, run, begin } = bench
      await run(first.set('k', 'one'))
      const release = store.hold('beforeWrite')
      const flushed = await begin(first.flush())
      await run(second.set('k', 'two'))
      release()
      await flushed()
      await run(second.flush())
      return store.rows.get('k') === 'two' ? undefined : 'an acknowledged write is lost'
    },
  ),
  storeSchedule(
    'writes to a recreated region replace the rows that the earlier region stored',
    'stamp-has-generation',
    'behind',
    async (bench) => {
      const { cluster, store, first, run } = bench
      // Store a row with a high `stamp` (the version number that orders database writes), as a cluster that has run for
      // longer would do.
      await store.write([{ key: 'k', value: 'of an earlier life', stamp: 1000n << 48n }])
      await recreateRegion(cluster, 'rows')
      await run(first.set('k', 'new'))
      await run(first.flush())
      return store.rows.get('k') === 'new' ? undefined : 'the store ignores an acknowledged write'
    },
  ),
  storeSchedule(
    'a row that is about to change is not cached',
    'record-bars-loads',
    'through',
    async (bench) => {
      const { cluster, store, first, begin, reads, pass } = bench
      const release = store.hold('beforeWrite')
      await begin(first.set('k', 'new'))
      await reads('old')
      for (const { nodeId } of cluster.nodes) cluster.network.cut('first', nodeId)
      release()
      await pass(10)
      return reads('new')
    },
  ),
  storeSchedule(
    'a row that was loaded during a write is not cached after it',
    'settle-ends-loads',
    'through',
    async (bench) => {
      const { store, first, second, begin, reads } = bench
      // Use a value that is too large for write-through to cache. Caching the value would cancel the concurrent load,
      // and the scenario would then pass even without the rule under test.
      const large = Array.from({ length: 30_000 }, (_, i) => ((i * 2_654_435_761) >>> 0).toString(36)).join(
        '',
      )
      const write = store.hold('beforeWrite')
      const written = await begin(first.set('k', large))
      const load = store.hold('afterLoad')
      const loaded = await begin(second.get('k'))
      write()
      await written()
      load()
      await loaded()
      return (await reads(large))?.slice(0, 40)
    },
  ),
  storeSchedule(
    'a write-through whose pending record was lost leaves no outdated value in the cache',
    'late-settle-drops',
    'through',
    async (bench) => {
      const { cluster, store, first, begin, reads } = bench
      const release = store.hold('beforeWrite')
      const written = await begin(first.set('k', 'new', { timeout: '30s' }))
      cluster.clientHost('first').suspend()
      await loseAllMemory(bench)
      await reads('old')
      cluster.clientHost('first').resume()
      release()
      return (await written()) === 'done' ? reads('new') : 'the write did not succeed'
    },
  ),
  storeSchedule(
    'a write that the store refuses does not hide an earlier write that is still in progress',
    'through-waits',
    'through',
    async (bench) => {
      const { store, first, second, begin, reads, cluster, pass } = bench
      const release = store.hold('beforeWrite')
      await begin(first.set('k', 'new'))
      store.refuses = ({ value }) => value === 'bad'
      await begin(second.set('k', 'bad'))
      await reads('old')
      for (const { nodeId } of cluster.nodes) cluster.network.cut('first', nodeId)
      release()
      await pass(10)
      return reads('new')
    },
  ),
  storeSchedule(
    'a write that another process has stored is not reported as refused',
    'adopt-first',
    'through',
    async (bench) => {
      const { cluster, store, first, second, begin, pass } = bench
      const refuse = store.hold('beforeWrite')
      const written = await begin(first.set('k', 'new'))
      cluster.clientHost('first').suspend()
      await pass(5100)
      const accept = store.hold('beforeWrite')
      const flushed = await begin(second.flush())
      cluster.clientHost('first').resume()
      store.refuses = () => true
      refuse()
      const code = await written()
      store.refuses = () => false
      accept()
      await flushed()
      return code === 'INVALID_ARGUMENT' && store.rows.get('k') === 'new'
        ? 'a stored write was reported as refused'
        : undefined
    },
  ),
  storeSchedule(
    'restoring a snapshot does not bring back an outdated copy of a row',
    'clear-after-loss',
    'through',
    async (bench) => {
      const { first, run, reads, pass } = bench
      await reads('old')
      await pass(4000)
      await run(first.set('k', 'new'))
      await loseAllMemory(bench)
      return reads('new')
    },
  ),
  tableSchedule(
    'writes to different columns of a row are merged',
    'amend-adds-up',
    { a: 'new' },
    { a: 'new', b: 'new' },
  ),
  tableSchedule(
    'a write to one column of a deleted row does not restore the other columns',
    'deletion-first',
    undefined,
    { a: null, b: 'new' },
  ),
]
