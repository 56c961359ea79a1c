/**
 * Measures the rates of plain sets, write-behind and single upserts in alternating rounds, with the same keys, values
 * and concurrency.
 */

import pg from 'pg'
import { quantile } from '../../test/harness/statistics.ts'
import { keyOf, openClient, openTable, type Row, rowOf } from '../../test/harness/stores/table.ts'
import { cpuUsOf } from '../peers/process-usage.ts'

export interface RatePlan {
  readonly nodes: readonly string[]
  readonly nodePids: readonly number[]
  readonly url: string
  readonly keys: Uint32Array
  readonly concurrency: number
  readonly rounds: number
  readonly roundMs: number
}

/** The throughput and CPU cost of one way of writing. Each reported figure is the median of all rounds. */
export interface Rate {
  readonly perSecond: number
  /** CPU time per write. */
  readonly applicationUs: number
  readonly nodesUs: number
  readonly databaseUs: number
}

export type Rates = Readonly<Record<(typeof SUBJECTS)[number], Rate>>

interface Subject {
  write(key: string, row: Row): Promise<unknown>
  /** Completes outstanding writes at the end of a round. The time that this call takes counts as part of the round. */
  finish?(): Promise<void>
}

const SUBJECTS = ['set', 'behind', 'upsert'] as const
/** The size limit of the pool, which stays below PostgreSQL's default limit of 100 connections. */
const CONNECTIONS_MAX = 80
const WARM_UP_MS = 1000
const UPSERT = {
  name: 'upsert', // a name makes this a prepared statement
  text: 'insert into upserts values ($1, $2) on conflict (key) do update set value = excluded.value',
}

export async function measureRates(plan: RatePlan): Promise<Rates> {
  const { url, concurrency } = plan
  const store = await openTable({ url }, 'rates')
  const pool = new pg.Pool({
    connectionString: url,
    max: Math.min(concurrency, CONNECTIONS_MAX),
    idleTimeoutMillis: 0,
  })
  const client = await openClient(plan.nodes)
  try {
    await pool.query('create table upserts (key text collate "C" primary key, value json)')
    const plain = client.region<Row>('plain')
    const behind = client.region<Row>('rates', { store })
    const subjects: Record<keyof Rates, Subject> = {
      set: { write: (key, row) => plain.set(key, row) },
      behind: { write: (key, row) => behind.set(key, row), finish: () => behind.flush() },
      upsert: { write: (key, row) => pool.query({ ...UPSERT, values: [key, JSON.stringify(row)] }) },
    }
    const rounds: Record<keyof Rates, Rate[]> = { set: [], behind: [], upsert: [] }
    for (const name of SUBJECTS) await measureRound(subjects[name], { ...plan, roundMs: WARM_UP_MS }, pool)
    for (let round = 0; round < plan.rounds; round++)
      for (const name of SUBJECTS) rounds[name].push(await measureRound(subjects[name], plan, pool))
    return { set: medianOf(rounds.set), behind: medianOf(rounds.behind), upsert: medianOf(rounds.upsert) }
  } finally {
    await client.close()
    await Promise.all([store.close(), pool.end()])
  }
}

async function measureRound(subject: Subject, plan: RatePlan, pool: pg.Pool): Promise<Rate> {
  const { keys, nodePids } = plan
  const databaseBefore = await databaseCpuUs(pool)
  const [applicationBefore, nodesBefore] = [cpuUsOf([process.pid]), cpuUsOf(nodePids)]
  const startMs = performance.now()
  let writes = 0
  const work = async (): Promise<void> => {
    for (let ms = startMs; ms < startMs + plan.roundMs; ms = performance.now())
      await subject.write(keyOf(keys[writes++ % keys.length] as number), rowOf(ms))
  }
  await Promise.all(Array.from({ length: plan.concurrency }, work))
  await subject.finish?.()
  const perSecond = (1000 * writes) / (performance.now() - startMs)
  const applicationUs = (cpuUsOf([process.pid]) - applicationBefore) / writes
  const nodesUs = (cpuUsOf(nodePids) - nodesBefore) / writes
  let databaseUs = 0
  for (const [pid, us] of await databaseCpuUs(pool))
    databaseUs += (us - (databaseBefore.get(pid) ?? 0)) / writes
  return { perSecond, applicationUs, nodesUs, databaseUs }
}

/**
 * Returns the CPU time of each PostgreSQL process, by process id. A single total would be misleading, because
 * PostgreSQL starts and ends processes between two readings.
 */
async function databaseCpuUs(pool: pg.Pool): Promise<Map<number, number>> {
  const { rows } = await pool.query<{ pid: number }>('select pid from pg_stat_activity')
  return new Map(rows.map(({ pid }) => [pid, cpuUsOf([pid])]))
}

function medianOf(rounds: readonly Rate[]): Rate {
  const median = (figure: keyof Rate): number =>
    quantile(
      rounds.map((round) => round[figure]),
      0.5,
    )
  return {
    perSecond: median('perSecond'),
    applicationUs: median('applicationUs'),
    nodesUs: median('nodesUs'),
    databaseUs: median('databaseUs'),
  }
}
