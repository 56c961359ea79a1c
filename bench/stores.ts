/**
 * `npm run bench -- stores` measures cache regions that are backed by a real database. The benchmark measures
 * write-behind throughput, counts the queries that concurrent misses cause, and checks the database table after
 * injected faults. bench/README.md describes the method.
 */

import { SeededRandom } from '../src/kernel/random.ts'
import { startCassandra } from '../test/harness/databases/cassandra-server.ts'
import { type PostgresServer, startPostgres } from '../test/harness/databases/postgres-server.ts'
import { type NodeProcesses, startNodeProcesses } from '../test/harness/node-processes.ts'
import { runBehind, runThrough } from '../test/harness/stores/fault-runs.ts'
import { runCommand } from './command.ts'
import { warnIfBusy } from './peers/process-usage.ts'
import { requireFreePorts } from './peers/servers/process.ts'
import { zipf } from './peers/workload.ts'
import { countQueries } from './stores/misses.ts'
import { type Part, parseOptions, type StoresBenchOptions, USAGE } from './stores/options.ts'
import { measureRates } from './stores/rates.ts'
import { behindReport, comparisonReport, missesReport, type Report, ratesReport } from './stores/report.ts'

interface Setup {
  readonly options: StoresBenchOptions
  readonly cluster: NodeProcesses
  readonly postgres: PostgresServer
}

/** The benchmark uses three ports for the nodes, one port for PostgreSQL, and two ports for Cassandra. */
const PORTS = 6
const REGIONS = {
  plain: { ttl: '1h' },
  misses: { ttl: '1h' },
  rates: { ttl: '1h', write: 'behind' },
  behind: { ttl: '1h', write: 'behind' },
  cassandra: { ttl: '1h', write: 'behind' },
  through: { ttl: '1h', write: 'through' },
}
const LONG_FAULTS = { pauseMs: 20_000, outageMs: 10_000, marginMs: 3000 }
const SHORT_FAULTS = { pauseMs: 3000, outageMs: 1000, marginMs: 1500 }

const PARTS: Readonly<Record<Part, { readonly title: string; run(setup: Setup): Promise<Report> }>> = {
  rates: { title: 'Rates without faults', run: rates },
  misses: { title: 'Concurrent misses', run: misses },
  through: { title: 'Write-through from 4 processes, with kills', run: through },
  behind: { title: 'Write-behind to PostgreSQL, under faults', run: behind },
  cassandra: { title: 'Write-behind to Cassandra, under faults', run: cassandra },
}

/**
 * Runs the benchmark and returns the exit code: 0 on success, 1 if a check or the run has failed, or 2 for invalid
 * arguments.
 */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse: parseOptions, run: measure })
}

async function measure(options: StoresBenchOptions): Promise<number> {
  await warnIfBusy()
  const { firstPort } = options
  let postgres: PostgresServer | undefined
  try {
    await requireFreePorts(Array.from({ length: PORTS }, (_, at) => firstPort + at))
    postgres = await startPostgres(firstPort + 3)
    await using cluster = await startNodeProcesses(firstPort, 3, {
      regions: REGIONS,
      log: { level: 'error' },
    })
    process.once('exit', () => void cluster[Symbol.asyncDispose]())
    let failures = 0
    for (const part of options.parts) failures += await runPart(part, { options, cluster, postgres })
    console.log(failures === 0 ? '\nAll checks hold.' : `\nFAILED checks: ${failures}`)
    return failures === 0 ? 0 : 1
  } catch (error) {
    console.error(`FAILED: ${error instanceof Error ? error.message : error}`)
    return 1
  } finally {
    await postgres?.stop()
  }
}

/** @returns the number of checks that failed */
async function runPart(part: Part, setup: Setup): Promise<number> {
  console.log(`\n${PARTS[part].title}`)
  const startMs = performance.now()
  const { lines, checks } = await PARTS[part].run(setup)
  for (const line of lines) console.log(line)
  for (const [holds, text] of checks) console.log(`${holds ? 'ok    ' : 'FAILED'} ${text}`)
  console.log(`(${Math.round((performance.now() - startMs) / 1000)} s)`)
  return checks.filter(([holds]) => !holds).length
}

async function rates({ options, cluster, postgres }: Setup): Promise<Report> {
  const { writes, keys, concurrency, isQuick } = options
  const measured = await measureRates({
    nodes: cluster.addresses,
    nodePids: cluster.nodes.map(({ child }) => child.pid ?? 0),
    url: postgres.url,
    keys: zipfKeys(writes, keys),
    concurrency,
    ...(isQuick ? { rounds: 1, roundMs: 1000 } : { rounds: 3, roundMs: 5000 }),
  })
  return ratesReport(measured, !isQuick)
}

async function misses({ cluster, postgres }: Setup): Promise<Report> {
  const many = await countQueries(cluster.addresses, postgres.url, 1000)
  return missesReport([many, await countQueries(cluster.addresses, postgres.url, 64)])
}

async function through({ options, cluster, postgres: { url } }: Setup): Promise<Report> {
  // Use a short `storeTimeout`. When a process is killed during a write, the key stays blocked until this timeout
  // expires.
  const timing = { flushInterval: 250, storeTimeout: 1000 }
  const target = { nodes: cluster.addresses, database: { url }, region: 'through', timing }
  return comparisonReport(await runThrough(target, options.isQuick ? 1 : 4, 300))
}

async function behind({ options, cluster, postgres }: Setup): Promise<Report> {
  const { writes, keys, isQuick } = options
  const timing = isQuick ? { flushInterval: 500 } : {}
  const target = { nodes: cluster.addresses, database: { url: postgres.url }, region: 'behind', timing }
  const plan = { keys: zipfKeys(writes, keys), ...(isQuick ? SHORT_FAULTS : LONG_FAULTS) }
  return behindReport(await runBehind(target, { cluster, database: postgres }, plan, say))
}

async function cassandra({ options, cluster }: Setup): Promise<Report> {
  const database = await startCassandra(options.firstPort + 4)
  try {
    const timing = { flushInterval: 500 }
    const target = { nodes: cluster.addresses, database: database.access, region: 'cassandra', timing }
    const plan = { keys: zipfKeys(options.writes / 10, Math.ceil(options.keys / 10)), ...SHORT_FAULTS }
    return behindReport(await runBehind(target, { cluster, database }, plan, say))
  } finally {
    await database.stop()
  }
}

/** Draws a key for each write from a Zipf distribution. The number of writes is rounded up to an even number. */
function zipfKeys(writes: number, keys: number): Uint32Array {
  return Uint32Array.from({ length: 2 * Math.ceil(writes / 2) }, zipf(keys, new SeededRandom(1)))
}

function say(phase: string): void {
  console.error(`  at ${Math.round(process.uptime())} s: ${phase}`)
}
