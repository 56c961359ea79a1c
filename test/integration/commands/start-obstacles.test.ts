/**
 * Tests that `ringcache up` reports why a node cannot serve. The command must also exit if only an operator can fix the
 * cause. The nodes run with `log.level: silent`.
 */

import { readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { stopCluster } from '../../../src/cli/launcher/local-cluster.ts'
import { homeOf, NodeProcess, runningIn } from '../../../src/cli/launcher/node-process.ts'
import { launchCommand, type Printed } from '../../harness/launch.ts'
import { PATIENT_COMMAND } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const FIRST_PORT = 24_050

let folder: string
let config: string
const ringcache = (...args: string[]): Promise<Printed> => launchCommand([...args, '--config', config]).ended
const up = (): Promise<Printed> => ringcache('up', '--detach')
const kill = (nodeId: string): Promise<void> => new NodeProcess(homeOf(config), nodeId).kill()
const running = (): string[] => runningIn(homeOf(config)).map(({ id }) => id)
const failure = (code: number, cause: RegExp): object => ({ code, stderr: expect.stringMatching(cause) })

function edit(from: string, to: string): void {
  writeFileSync(config, readFileSync(config, 'utf8').replace(from, to))
}

async function start(count: number): Promise<void> {
  const nodes = Array.from({ length: count }, (_, at) => at + 1).map(
    (n) => `  - { id: node${n}, address: '127.0.0.1:${FIRST_PORT + n}', dataDir: data/node${n} }`,
  )
  writeFileSync(
    config,
    `name: test\nnodes:\n${nodes.join('\n')}\nreplication: { partitions: 8 }\nlog: { level: silent }\n`,
  )
  expect(await up()).toMatchObject({ code: 0 })
}

beforeEach(() => {
  folder = realpathSync(folderForTest())
  config = join(folder, 'cluster.yaml')
})
afterEach(() => stopCluster(config))

it('`up` fails while a decommissioned node is still running, and succeeds once that node has been stopped', async () => {
  await start(4)
  expect(await ringcache('node', 'decommission', 'node4', '--wait', ...PATIENT_COMMAND)).toMatchObject({
    code: 0,
  })
  await kill('node2')
  await expect.poll(() => new NodeProcess(homeOf(config), 'node4').obstacle()?.kind).toBe('removed')
  expect(await up()).toMatchObject(failure(3, /node4 cannot serve: it was removed from the cluster/))
  expect(running()).toContain('node2')
  await kill('node4')
  expect(await up()).toMatchObject({ code: 0 })
})

it('`up` reports that a hung node keeps its peer from serving, and waits for both nodes', async () => {
  await start(2)
  await kill('node1')
  const pid = Number(new NodeProcess(homeOf(config), 'node2').pid())
  process.kill(pid, 'SIGSTOP')
  const { child, ended } = launchCommand(['up', '--detach', '--config', config])
  let said = ''
  child.stderr?.on('data', (text: string) => {
    said += text
  })
  try {
    await expect.poll(() => said).toMatch(/node2: it runs as pid \d+, but does not answer/)
    await expect.poll(() => said).toMatch(/node1: .*no connection to node2/)
  } finally {
    process.kill(pid, 'SIGCONT')
  }
  expect(await ended).toMatchObject({ code: 0 })
  const node1 = new NodeProcess(homeOf(config), 'node1')
  await expect.poll(() => node1.obstacle()).toBeUndefined()
  const lines = readFileSync(node1.logFile, 'utf8').trim().split('\n')
  expect(new Set(lines.map((line) => JSON.parse(line).msg))).toEqual(
    new Set(['listening', 'the node does not serve', 'the node serves']),
  )
})

it('`up` fails if the configured address of a running node has changed', async () => {
  await start(1)
  edit(`${FIRST_PORT + 1}`, `${FIRST_PORT + 9}`)
  expect(await up()).toMatchObject(failure(1, /node1 cannot serve: it was started at 127.0.0.1:24051/))
})

it('`up` fails if the running nodes refuse the newly started node', async () => {
  await start(3)
  await kill('node3')
  await expect
    .poll(async () => (await ringcache('status')).stdout)
    .toMatch(/^summary +all keys are served, with 2 of 3 copies\n/)
  edit('name: test', `name: test\nauth: { secret: ${'s'.repeat(32)} }`)
  expect(await up()).toMatchObject(failure(1, /node3 cannot serve: .*no connection to node1 .*secret/))
  expect(running()).toEqual(['node1', 'node2'])
})

it('`up` fails if most voters have lost their data directories, but leaves the nodes running for a recovery', async () => {
  await start(3)
  for (const nodeId of running()) await kill(nodeId)
  for (const nodeId of ['node2', 'node3']) rmSync(join(folder, 'data', nodeId), { recursive: true })
  expect(await up()).toMatchObject(failure(2, /node2 has another data directory.*recover --force/s))
  expect(running()).toHaveLength(3)
})
