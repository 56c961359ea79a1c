/**
 * Tests the results of `getOrSet` in real processes when the loading process, a node or the whole cluster is killed.
 *
 * These tests do not assert the exact numbers of loads or the maximum waits, because a stall of a real process
 * legitimately causes an extra load. simulation/loading/loading.test.ts asserts both on virtual time.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { describe, expect, it } from 'vitest'
import { DirectNetwork } from '../../harness/network/direct-network.ts'
import { startNodeProcesses } from '../../harness/node-processes.ts'
import { RemoteProcess } from '../../harness/remote-process.ts'
import { TopologyWatch } from '../../harness/topology-watch.ts'
import { untilBalanced } from '../../support/clusters/balance.ts'
import { PATIENT, PATIENT_REPLICATION, until, WAIT_MS_MAX } from '../../support/runner/patience.ts'
import type { Asked, LoadingMethods } from './loading-process.ts'
import { SlowDatabase } from './slow-database.ts'

const APPLICATION = fileURLToPath(new URL('./loading-process.ts', import.meta.url))
const FIRST_PORT = 17_700
const NODES = { replication: { ...PATIENT_REPLICATION, partitions: 64 } }
const NAMES = ['app1', 'app2', 'app3', 'app4']
const CALLERS = 250
const LOAD_MS = 200
const KEY = 'report'

type Application = RemoteProcess<LoadingMethods>

function startApplication(name: string): Application {
  return new RemoteProcess<LoadingMethods>(new DirectNetwork(0), name, APPLICATION)
}

interface Scene {
  /** The names of the processes that have started a load so far, with one element per load. */
  readonly loaders: readonly string[]
  killApplication(name: string): Promise<void>
  killPrimary(): Promise<void>
}

interface Outcome {
  readonly loads: number
  readonly answers: readonly Asked[]
}

/**
 * Makes all processes request one missing key while `disturb` injects faults, and waits until each caller has its
 * answer.
 * @param unanswered the number of loads that the database never answers. Such a load lasts until the loading process is
 * killed.
 */
async function askAll(
  firstPort: number,
  unanswered: number,
  disturb: (scene: Scene) => Promise<void>,
): Promise<Outcome> {
  await using processes = await startNodeProcesses(firstPort, 3, NODES)
  await using database = await SlowDatabase.open(LOAD_MS, unanswered)
  const watch = await TopologyWatch.open(processes.addresses)
  const applications = NAMES.map(startApplication)
  try {
    await Promise.all(
      applications.map((one) => one.call('connect', { ...PATIENT, nodes: processes.addresses })),
    )
    // Wait until the partitions have stopped moving. A node that starts late takes over partitions, and each change of
    // the key's primary could cause an extra load.
    await untilBalanced(processes.addresses)
    await until(() => watch.problem() === undefined, 50)
    // Use timeouts that are long enough to outlast a takeover, even on a busy machine.
    const options = { hardTimeout: WAIT_MS_MAX, cacheTimeout: PATIENT.timeout }
    const answers = applications.map((one) =>
      one
        .call('ask', { name: one.end, database: database.url, key: KEY, callers: CALLERS, options })
        .catch(() => undefined),
    )
    await disturb({
      loaders: database.queries,
      killApplication: async (name) => applications.find(({ end }) => end === name)?.[Symbol.asyncDispose](),
      killPrimary: () => processes.kill(watch.owners([KEY])[0] ?? ''),
    })
    // Leave out the killed processes, which return no answers.
    const answered = (await Promise.all(answers)).filter((one) => one !== undefined)
    return { loads: database.queries.length, answers: answered }
  } finally {
    await Promise.all([watch.close(), ...applications.map((one) => one[Symbol.asyncDispose]())])
  }
}

/** Asserts that each caller received a value from the database, and that the callers shared loads. */
function expectAnswered({ loads, answers }: Outcome, processes: number): void {
  expect(answers).toHaveLength(processes)
  for (const end of answers.flatMap(({ ends }) => ends)) expect(end).toMatch(/^answer \d+$/)
  expect(loads).toBeLessThan(CALLERS)
}

describe('getOrSet of one missing key by 1,000 callers in 4 processes', () => {
  it('every caller gets a value from the database', async () => {
    expectAnswered(await askAll(FIRST_PORT, 0, async () => {}), NAMES.length)
  })

  it('a second load answers the callers if the loading process is killed', async () => {
    const outcome = await askAll(FIRST_PORT + 3, 1, async ({ loaders, killApplication }) => {
      await until(() => loaders.length >= 1)
      await killApplication(loaders[0] as string)
    })
    expectAnswered(outcome, NAMES.length - 1)
  })

  it("the surviving callers get a value if both the loading process and the key's primary are killed", async () => {
    const outcome = await askAll(FIRST_PORT + 6, 1, async ({ loaders, killApplication, killPrimary }) => {
      await until(() => loaders.length >= 1)
      await killApplication(loaders[0] as string)
      await until(() => loaders.length >= 2)
      await killPrimary()
    })
    expectAnswered(outcome, NAMES.length - 1)
  })
})

describe('killing all cache nodes at 1,000 requests per second', () => {
  it('the application answers every request, and gets cache hits again once the nodes are back', async () => {
    const keys = 100
    await using processes = await startNodeProcesses(FIRST_PORT + 9, 3, NODES)
    await using application = startApplication('app')
    await application.call('connect', { ...PATIENT, nodes: processes.addresses })
    await untilBalanced(processes.addresses)
    const options = { ttl: '10m', hardTimeout: WAIT_MS_MAX } as const
    await application.call('serve', { perSecond: 1000, keys, loadMs: 20, options })
    /** Returns whether the application answers requests from the cache, without any load, for half a second. */
    const hasHits = async (): Promise<boolean> => {
      const before = await application.call('counts', null)
      await sleep(500)
      const after = await application.call('counts', null)
      return after.requests > before.requests + keys && after.loads === before.loads
    }
    const loads = async (): Promise<number> => (await application.call('counts', null)).loads
    // Wait for the initial loads first. Requests that are still waiting for the cluster to start cause no loads, and so
    // would look like hits.
    await expect.poll(loads).toBeGreaterThanOrEqual(keys)
    await expect.poll(hasHits).toBe(true)

    await Promise.all(processes.nodes.map(({ id }) => processes.kill(id)))
    const before = await loads()
    await expect.poll(loads).toBeGreaterThan(before + 9 * keys)
    for (const { id } of processes.nodes) processes.start(id)
    await expect.poll(hasHits).toBe(true)

    const { failed, errors } = await application.call('stop', null)
    expect({ failed, errors }).toEqual({ failed: 0, errors: {} })
  })
})
