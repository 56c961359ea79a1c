/**
 * Suspends real node processes with SIGSTOP until the other nodes declare them dead, and then resumes them.
 *
 * These tests do not check that each node is marked as failed only once, because a stall of a real machine legitimately
 * causes further failures. simulation/failover/hangs.test.ts checks that on virtual time.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { type NodeProcess, type NodeProcesses, startNodeProcesses } from '../../harness/node-processes.ts'
import { TopologyWatch } from '../../harness/topology-watch.ts'

const FIRST_PORT = 7_960
/**
 * How long a node stays suspended after it is marked as failed. The time is long enough for the other nodes to close
 * their streams to that node.
 */
const HELD_MS = 2_500

let processes: NodeProcesses
let watch: TopologyWatch

const stateOf = (id: string): string | undefined =>
  watch.topology.nodes.find(({ nodeId, state }) => nodeId === id && state !== 'gone')?.state

async function untilHealthy(): Promise<void> {
  const states = (): unknown[] => [...processes.nodes.map(({ id }) => stateOf(id)), watch.problem()]
  await expect.poll(states).toEqual(['active', 'active', 'active', undefined])
}

beforeAll(async () => {
  processes = await startNodeProcesses(FIRST_PORT, 3, { log: { level: 'error' } })
  watch = await TopologyWatch.open(processes.addresses)
})

afterAll(async () => {
  await watch?.close()
  await processes?.[Symbol.asyncDispose]()
})

it.each([0, 1, 2])(
  'process %i is marked as failed while suspended, and gets its replicas back after it resumes',
  async (at) => {
    const { id, child } = processes.nodes[at] as NodeProcess
    await untilHealthy()
    child.kill('SIGSTOP')
    await expect.poll(() => stateOf(id)).toBe('failed')
    await sleep(HELD_MS)
    child.kill('SIGCONT')
    await untilHealthy()
  },
)
