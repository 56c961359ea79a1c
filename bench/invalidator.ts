/**
 * `npm run bench -- invalidator` measures the lag from a PostgreSQL commit to the cache invalidation, and the cost of
 * the database trigger.
 *
 * One process updates single rows at a steady rate, and runs an invalidator against three nodes. Each commit changes a
 * different row, whose page is cached. The lag lasts from sending the UPDATE until the cluster has acknowledged the
 * invalidation of the row's tag, so it includes the commit. To measure the trigger's cost, the same statements run
 * alternately on a table with the trigger and on a table without it.
 */

import pg from 'pg'
import type { Cache } from '../src/client/cache.ts'
import { connect } from '../src/client/connect.ts'
import { invalidatorSql, postgresInvalidator } from '../src/integrations/postgres.ts'
import type { CommandLine } from '../test/harness/command-line.ts'
import { startPostgres } from '../test/harness/databases/postgres-server.ts'
import { startNodeProcesses } from '../test/harness/node-processes.ts'
import { OpenLoop } from '../test/harness/open-loop.ts'
import { median, quantile } from '../test/harness/statistics.ts'
import { runCommand } from './command.ts'

const PORT = 8790
const ROWS = 100_000
const PER_SECOND = 500
const WARM_UP_COMMITS = 5 * PER_SECOND
const SINGLE_UPDATES = 2000
const P99_MS_MAX = 250
const TRIGGER = { table: 'products', region: 'default', tags: ['product:{id}', 'category:{category_id}'] }
const USAGE = `npm run bench -- invalidator [options]

  --seconds N   of commits, after 5 of warm-up (20)`

/** Runs the benchmark and returns the exit code. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse: optionsOf, run: measure })
}

async function measure({ seconds }: { seconds: number }): Promise<number> {
  console.log('starting PostgreSQL and three nodes')
  await using nodes = await startNodeProcesses(PORT + 1, 3)
  const server = await startPostgres(PORT)
  const pool = new pg.Pool({ connectionString: server.url })
  try {
    for (const table of ['plain', 'products']) {
      await pool.query(`create table ${table} (id integer primary key, category_id integer, cents integer);
        insert into ${table} select id, id % 1000, 0 from generate_series(0, ${ROWS - 1}) as id`)
    }
    await pool.query(invalidatorSql({ triggers: [TRIGGER] }).up)
    await using cache = await connect({ nodes: nodes.addresses, timeout: '20s' })
    console.log(`${PER_SECOND} commits a second for ${seconds + WARM_UP_COMMITS / PER_SECOND} s`)
    const lags = await lagsOf(cache, pool, seconds * PER_SECOND)
    const [p50, p99, longest] = [0.5, 0.99, 1].map((share) => Math.round(quantile(lags, share)))
    console.log(
      `from commit to invalidation: p50 ${p50} ms, p99 ${p99} ms (goal: ${P99_MS_MAX}), longest ${longest} ms`,
    )
    await printCost(pool, 'UPDATE of one row', SINGLE_UPDATES, (i) => `where id = ${i}`)
    await printCost(pool, `UPDATE of ${ROWS} rows`, 1, () => '')
    await using invalidator = await postgresInvalidator(cache, { pool })
    const [{ backlog }, begunMs] = [await invalidator.stats(), performance.now()]
    await invalidator.flush({ timeout: '10m' })
    console.log(`${backlog} rows worked off in ${((performance.now() - begunMs) / 1000).toFixed(1)} s`)
    return (p99 as number) <= P99_MS_MAX ? 0 : 1
  } finally {
    await pool.end()
    await server.stop()
  }
}

async function lagsOf(cache: Cache, pool: pg.Pool, commits: number): Promise<number[]> {
  const count = WARM_UP_COMMITS + commits
  await cache.mset(
    Array.from({ length: count }, (_, id) => [`page:${id}`, id, { tags: [`product:${id}`] }] as const),
  )
  const sentMs = new Map<string, number>()
  const lags: number[] = []
  const { promise: done, resolve, reject } = createDeferred()
  afterInvalidations(cache, (tags) => {
    for (const tag of tags) {
      const since = sentMs.get(tag)
      if (since !== undefined && sentMs.delete(tag)) lags.push(performance.now() - since)
    }
    if (lags.length === commits) resolve()
  })
  await using _ = await postgresInvalidator(cache, { pool, onError: reject })
  let next = 0
  const update = async (id: number): Promise<'ok'> => {
    if (id >= WARM_UP_COMMITS && id < count) sentMs.set(`product:${id}`, performance.now())
    await pool.query('update products set cents = cents + 1 where id = $1', [id]).catch(reject)
    return 'ok'
  }
  const loop = new OpenLoop(PER_SECOND, () => ({ group: 0, run: () => update(next++) }))
  await done.finally(() => loop.stop())
  return lags
}

/** Patches `cache` so that `listener` receives the tags of each successful `invalidateTags` call on any region. */
function afterInvalidations(cache: Cache, listener: (tags: readonly string[]) => void): void {
  const regionOf = cache.region.bind(cache)
  const observed = (name: string): Cache => {
    const region = regionOf(name)
    const invalidate = region.invalidateTags.bind(region)
    region.invalidateTags = (tags) => invalidate(tags).then(() => listener([tags].flat()))
    return region
  }
  Object.assign(cache, { region: observed })
}

function createDeferred(): { promise: Promise<void>; resolve: () => void; reject: (error: unknown) => void } {
  let settle = { resolve: (): void => {}, reject: (_error: unknown): void => {} }
  const promise = new Promise<void>((resolve, reject) => {
    settle = { resolve, reject }
  })
  return { promise, ...settle }
}

async function printCost(
  pool: pg.Pool,
  title: string,
  count: number,
  condition: (i: number) => string,
): Promise<void> {
  const times = { plain: [] as number[], products: [] as number[] }
  for (let i = 0; i < count; i++) {
    for (const table of ['plain', 'products'] as const) {
      const begunMs = performance.now()
      await pool.query(`update ${table} set cents = cents + 1 ${condition(i)}`)
      times[table].push(performance.now() - begunMs)
    }
  }
  const [plain, triggered] = [median(times.plain), median(times.products)]
  console.log(
    `${title}: ${plain.toFixed(2)} ms, with the trigger ${triggered.toFixed(2)} ms (${(triggered / plain).toFixed(1)} ×)`,
  )
}

function optionsOf(given: CommandLine): { seconds: number } {
  return { seconds: given.whole('seconds', 20, 1, 150) }
}
