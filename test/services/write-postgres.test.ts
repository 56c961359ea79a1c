/**
 * Tests writes to PostgreSQL from real processes under faults. This is a small version of `npm run bench -- stores`.
 */

import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import {
  type PostgresServer,
  postgresInstalled,
  startPostgres,
} from '../harness/databases/postgres-server.ts'
import { type NodeProcesses, startNodeProcesses } from '../harness/node-processes.ts'
import { runBehind, runThrough } from '../harness/stores/fault-runs.ts'
import { FAILED, judge, UNKNOWN, type Write } from '../harness/stores/journal.ts'
import type { Target } from '../harness/stores/writers.ts'

const PORT = 21480
const WRITES = 6000
/**
 * The `storeTimeout` for write-through. If a process is killed during a write, the key stays blocked for this long, so
 * this value also determines how long the test has to wait.
 */
const STORE_MS = 10_000

describe.skipIf(!postgresInstalled)('with PostgreSQL behind a cluster', () => {
  let database: PostgresServer
  let cluster: NodeProcesses
  const targetOf = (region: string, timing: Target['timing']): Target => {
    return { nodes: cluster.addresses, database: { url: database.url }, region, timing }
  }

  beforeAll(async () => {
    const regions = { behind: { write: 'behind' }, through: { write: 'through' } }
    const more = { regions, replication: { partitions: 24 }, log: { level: 'error' } }
    ;[database, cluster] = await Promise.all([startPostgres(PORT), startNodeProcesses(PORT + 1, 3, more)])
  })
  afterAll(async () => {
    await cluster?.[Symbol.asyncDispose]()
    await database?.stop()
  })

  it('write-through keeps the cache and the table equal, even if writing processes are killed', async () => {
    const [result] = await runThrough(
      targetOf('through', { flushInterval: 200, storeTimeout: STORE_MS }),
      1,
      100,
    )
    expect(result).toMatchObject({ keys: 10, wrong: [], differing: [] })
    expect(result?.acknowledged).toBeGreaterThan(0)
    expect(result?.cached).toBeGreaterThan(0)
  })

  it('write-behind stores every acknowledged write despite killed and paused processes and a database outage', async () => {
    // Order the keys so that many keys receive their final write during each fault. Only the loss of a final write is
    // detectable, because a later write of the key would hide the loss.
    const keys = Uint32Array.from(
      { length: WRITES },
      (_, at) => Math.floor((at % (WRITES / 2)) / 3) + (at % 7) * 60,
    )
    const plan = { keys, pauseMs: 1000, outageMs: 500, marginMs: 600 }
    const result = await runBehind(targetOf('behind', { flushInterval: 200 }), { cluster, database }, plan)
    expect(result).toMatchObject({ wrong: [], differing: [] })
    expect(result.acknowledged).toBeGreaterThan(0.9 * WRITES)
    expect(result.overtaken).toBeGreaterThan(0)
  })
})

describe('the checker that compares a row with the history of its writes', () => {
  const set = (startMs: number, endMs: number): Write => ({ key: 1, isDeletion: false, startMs, endMs })
  const deletion = (startMs: number, endMs: number): Write => ({ ...set(startMs, endMs), isDeletion: true })

  it.each<[string, Write[], (number | undefined)[]]>([
    ['the last acknowledged write', [set(1, 2), set(3, 4)], [3]],
    ['either of two concurrent writes', [set(1, 4), set(3, 5)], [1, 3]],
    ['no row after a delete', [set(1, 2), deletion(3, 4)], [undefined]],
    ['a write with an unknown outcome', [set(1, 2), set(3, UNKNOWN)], [1, 3]],
    ['no write that has failed', [set(1, FAILED), set(3, UNKNOWN)], [undefined, 3]],
  ])('accepts %s as the final state', (_, writes, accepted) => {
    expect([undefined, 1, 3, 9].filter((row) => judge(writes, () => row).wrong.length === 0)).toEqual(
      accepted,
    )
  })
})
