/**
 * Tests that the probes, the commands, the dashboard, the log and the troubleshooting guide agree about each state of a
 * node. `STATES` lists what they should report about node1. Each test puts node1 into some of these states, and then
 * follows the advice in the reports. The commands contact node1 first, as they would if an operator ran them.
 */

import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'
import type { Overview } from '../../../src/wire/services/dashboard.ts'
import { launchCommand, type Printed, type Running } from '../../harness/launch.ts'
import { runCommand } from '../../support/processes/commands.ts'
import { PATIENT_COMMAND } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const FIRST_PORT = 22_700
const HTTP_OFFSET = 10
const GUIDE = readFileSync(new URL('../../../docs/guide/troubleshooting.md', import.meta.url), 'utf8')
const HEALTH_CODES = { serving: 0, unreachable: 2, 'not serving': 3 }

interface Reports extends Record<'readyz' | 'status' | 'check' | 'dashboard', RegExp> {
  readonly health: keyof typeof HEALTH_CODES
  readonly log?: RegExp
  /** The phrase under which the troubleshooting guide lists the state. At least one report must contain this phrase. */
  readonly guide?: string
}

const STATES = {
  waiting: {
    health: 'not serving',
    readyz: /^503 .*waiting for its cluster/,
    status: /waits for all nodes/,
    check: /waits for all nodes/,
    dashboard: /waits for all nodes/,
    log: /no connection to node2.*does not serve/,
    guide: 'has found no cluster',
  },
  member: {
    health: 'serving',
    readyz: /^200/,
    status: /served, with 3 of 3 copies.*nothing to move\nsafe +yes.*node1 .* active/s,
    check: /^no problems/,
    dashboard: /^(?!.*(node1 (is|runs)|critical))/s,
    log: /"ready"/,
  },
  drained: {
    health: 'serving',
    readyz: /^200/,
    status: /node1 .* drained/,
    check: /drained: node1/,
    dashboard: /Drained: node1/,
    guide: 'drained',
  },
  decommissioned: {
    health: 'not serving',
    readyz: /^503 .*was removed/,
    status: /3 of 3 up; voters(?!.*node1).*safe +yes/s,
    check: /node1, which runs but is no member: if it was decommissioned, stop it/,
    dashboard: /node1, which runs but is no member/,
    log: /was removed.*does not serve/,
    guide: 'was removed from the cluster',
  },
  stoppedOrDead: {
    health: 'unreachable',
    readyz: /^no answer/,
    status: /served, with 2 of 3 copies.*safe +no: .*failed: node1/s,
    check: /failed: node1; restart them, or start replacements/,
    dashboard: /node1 is down.*start a replacement.*ringcache start --node node1$/m,
    guide: 'failed',
  },
  withoutMajority: {
    health: 'not serving',
    readyz: /^503 .*no majority/,
    status: /no keys are served.*critical: node1 reaches no majority/s,
    check: /critical +node1 reaches no majority/,
    dashboard: /node1 reaches no majority.*ringcache start --node node2/,
    log: /no majority.*does not serve/,
    guide: 'reaches no majority',
  },
  misnamed: {
    health: 'not serving',
    readyz: /^503/,
    status: /node1 .* failed/,
    check: /node1 runs, but .*correct `name`/,
    dashboard: /node1 runs, but .*correct name/,
    log: /WRONG_CLUSTER.*node1 is named other/,
    guide: 'WRONG_CLUSTER',
  },
  // In this state, node1's configuration file lists no other nodes, so node1 is a valid single-node cluster. Its
  // readiness probe must succeed although the other nodes refuse node1.
  aloneInItsFile: {
    health: 'not serving',
    readyz: /^200/,
    status: /1 of 1 up/,
    check: /a cluster of one node/,
    dashboard: /node1 runs, but .*created separately/,
    log: /WRONG_CLUSTER.*node1 belongs to cluster \w+, and node\d to cluster/,
    guide: 'has formed a cluster of its own',
  },
  ownCluster: {
    health: 'not serving',
    readyz: /^503 .*cluster of its own/,
    status: /critical: node1 has formed a cluster of its own/,
    check: /critical +node1 has formed a cluster of its own.*move its data directory/,
    dashboard: /node1(, which)? runs,? but/,
    log: /cluster of its own.*does not serve/,
    guide: 'has formed a cluster of its own',
  },
} satisfies Record<string, Reports>

let folder: string
let log: string
const processes = new Map<number, Running>()

beforeEach(() => {
  folder = folderForTest()
})
afterEach(() => Promise.all([...processes.keys()].map((n) => stop(n))))

it('all status reports agree while a node waits for its peers, serves, loses its majority and stops', async () => {
  configure(3)
  start(1)
  await expectState('waiting')
  for (const n of [2, 3]) start(n)
  await expectState('member')
  for (const n of [2, 3]) await stop(n)
  await expectState('withoutMajority')
  expect(await ringcache('cluster recover --force --dry-run')).toMatchObject({ code: 0 })
  for (const n of [2, 3]) start(n)
  await expectState('member')
  await stop(1, 'SIGTERM')
  await expectState('stoppedOrDead')
  start(1)
  await expectState('member')
})

it('all status reports agree about a node that is drained or decommissioned', async () => {
  await startCluster(4)
  await ringcache('node drain node1 --wait')
  await expectState('drained')
  await ringcache('node decommission node1 --wait')
  await expectState('decommissioned')
  await stop(1, 'SIGTERM')
  start(1)
  await expectState('member')
})

it('all status reports agree about a dead node, and `node remove` warns if only two nodes remain', async () => {
  await startCluster(3)
  await stop(1)
  await expectState('stoppedOrDead')
  expect(await ringcache('node remove node1')).toMatchObject({
    code: 0,
    stderr: expect.stringMatching(/two nodes remain, which cannot fail over.*ringcache start/s),
  })
  await expect.poll(() => textOf('status')).toMatch(/served, with 2 of 3 copies.*8 of 8 complete/s)
  const [, advice = ''] = /`ringcache (group alter.*?)`/.exec(await textOf('cluster check')) ?? []
  expect(await ringcache(advice)).toMatchObject({ code: 0 })
})

it('all status reports agree about a node that belongs to another cluster, and the real members stay ready', async () => {
  await startCluster(3)
  configure(3, 'misnamed.yaml', 'other')
  configure(1, 'alone.yaml')
  await restartEmpty('misnamed.yaml')
  await expectState('misnamed')
  await restartEmpty('alone.yaml')
  await expectState('aloneInItsFile')
  await stop(1)
  start(1)
  await expectState('ownCluster')
  expect(log.match(/WRONG_CLUSTER/g)?.length).toBeLessThan(10)
  await restartEmpty()
  await expectState('member')
})

it('a single node stays ready when nodes are added to its configuration, and lets the new nodes join', async () => {
  await startCluster(1)
  await stop(1)
  configure(3)
  start(1)
  await expect.poll(() => ringcache('health --node node1')).toMatchObject({ code: 0 })
  for (const n of [2, 3]) start(n)
  await expect.poll(() => ringcache('health --member'), { interval: 500 }).toMatchObject({ code: 0 })
})

it('`status` and `cluster rebalance` explain a paused rebalance that still has partitions to move', async () => {
  await startCluster(4)
  await ringcache('cluster pause')
  await ringcache('node drain node1')
  expect(await textOf('status')).toMatch(
    /with 3 of 3 copies.*safe +no: \d of 8 partitions still have to move/s,
  )
  expect(await textOf('cluster rebalance --dry-run')).toContain('the rebalance is paused')
  expect(await textOf('cluster rebalance')).toContain('ending the pause')
  expect(await textOf('cluster rebalance')).not.toContain('pause')
})

async function expectState(state: keyof typeof STATES): Promise<void> {
  const { health, guide, ...patterns }: Reports = STATES[state]
  const isRunning = health !== 'unreachable'
  let reports = {}
  const gather = async (): Promise<object> => {
    const [check, dashboard] = [await textOf('cluster check'), await dashboardText()]
    reports = {
      health: await ringcache('health --node node1'),
      live: (await ringcache('health --node node1 --live')).code === 0,
      healthz: (await get(1, '/healthz')).startsWith('200'),
      readyz: await get(1, '/readyz'),
      status: await textOf('status'),
      check,
      dashboard,
      log,
      advisesStart: `${check}${dashboard}`.includes('ringcache start --node node1'),
      others: await Promise.all([...processes.keys()].filter((n) => n !== 1).map((n) => get(n, '/readyz'))),
    }
    return reports
  }
  await expect.poll(gather, { interval: 1000, message: state }).toMatchObject({
    ...Object.fromEntries(
      Object.entries(patterns).map(([name, pattern]) => [name, expect.stringMatching(pattern)]),
    ),
    health: { code: HEALTH_CODES[health] },
    live: isRunning,
    healthz: isRunning,
    advisesStart: !isRunning,
    others: Array(processes.size - Number(isRunning)).fill('200 ok\n'),
  })
  if (guide === undefined) return
  expect(JSON.stringify(reports)).toContain(guide)
  expect(GUIDE).toContain(`| \`${health}\` | \`${guide}\``)
}

/** Returns the problems that the dashboard lists. Asks node2 if it is running, and node1 otherwise. */
async function dashboardText(): Promise<string> {
  const reply = await get(processes.has(2) ? 2 : 1, '/dashboard/overview')
  if (!reply.startsWith('200 ')) return `critical ${reply}`
  const { problems } = JSON.parse(reply.slice('200 '.length)) as Overview
  return problems
    .map(({ severity, title, advice, commands }) => [severity, title, advice, ...commands].join(' | '))
    .join('\n')
}

function get(n: number, path: string): Promise<string> {
  return fetch(`http://127.0.0.1:${FIRST_PORT + HTTP_OFFSET + n}${path}`).then(
    async (reply) => `${reply.status} ${await reply.text()}`,
    () => 'no answer',
  )
}

function ringcache(line: string): Promise<Printed> {
  return runCommand([...line.split(' '), '--config', join(folder, 'cluster.yaml'), ...PATIENT_COMMAND])
}

async function textOf(line: string): Promise<string> {
  const { stdout, stderr } = await ringcache(line)
  return stdout + stderr
}

function configure(count: number, file = 'cluster.yaml', name = 'test'): void {
  const nodes = [1, 2, 3, 4].slice(0, count).map((n) => ({
    id: `node${n}`,
    address: `127.0.0.1:${FIRST_PORT + n}`,
    http: `127.0.0.1:${FIRST_PORT + HTTP_OFFSET + n}`,
    dataDir: join(folder, `node${n}`),
  }))
  writeFileSync(join(folder, file), JSON.stringify({ name, nodes, replication: { partitions: 8 } }))
}

async function startCluster(count: number): Promise<void> {
  configure(count)
  for (let n = 1; n <= count; n++) start(n)
  await expect.poll(() => ringcache('health --member'), { interval: 500 }).toMatchObject({ code: 0 })
}

function start(n: number, file = 'cluster.yaml'): void {
  const running = launchCommand(['start', '--node', `node${n}`, '--config', join(folder, file)])
  processes.set(n, running)
  if (n !== 1) return
  log = ''
  running.child.stdout?.on('data', (text: string) => {
    log += text
  })
}

async function stop(n: number, signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
  processes.get(n)?.child.kill(signal)
  await processes.get(n)?.ended
  processes.delete(n)
}

async function restartEmpty(file?: string): Promise<void> {
  await stop(1)
  rmSync(join(folder, 'node1'), { recursive: true })
  start(1, file)
}
