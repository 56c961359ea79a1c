/** Tests `ringcache init`, `up`, `down` and `health` from a user's point of view, starting in an empty folder. */

import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import {
  appendFileSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { text } from 'node:stream/consumers'
import { afterEach, beforeEach, expect, it, onTestFinished } from 'vitest'
import { stopCluster } from '../../../src/cli/launcher/local-cluster.ts'
import { homeOf, NodeProcess, runningIn } from '../../../src/cli/launcher/node-process.ts'
import { loadClusterConfig } from '../../../src/config/load.ts'
import { launch, launchCommand, launchNode, MAIN, type Printed } from '../../harness/launch.ts'
import { runCommand } from '../../support/processes/commands.ts'
import { PATIENT_COMMAND } from '../../support/runner/patience.ts'

const PORT = 22_401

let folder: string
let config: string
const ringcache = (...args: string[]): Promise<Printed> => launchCommand([...args, '--config', config]).ended
const health = (...args: string[]): Promise<Printed> => ringcache('health', ...args, ...PATIENT_COMMAND)
const pidOf = (node: string): number => Number(readFileSync(join(folder, `.ringcache/${node}.pid`), 'utf8'))

/** Runs `ringcache init`, and configures only a few partitions so that the nodes start and stop faster. */
async function init(nodes: number): Promise<void> {
  expect((await ringcache('init', '--nodes', `${nodes}`, '--port', `${PORT}`)).code).toBe(0)
  writeFileSync(config, readFileSync(config, 'utf8').replace('partitions: 64', '{ partitions: 8 }'))
}

beforeEach(() => {
  folder = realpathSync(mkdtempSync(join(tmpdir(), 'ringcache local-')))
  config = join(folder, 'cluster.yaml')
})
afterEach(async () => {
  await stopCluster(config)
  rmSync(folder, { recursive: true, force: true })
})

it('`init` configures three nodes with dashboards and snapshots, and never overwrites a file', async () => {
  expect(await ringcache('up')).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('`ringcache init`'),
  })
  expect(await ringcache('init')).toMatchObject({
    code: 0,
    stdout: expect.stringContaining(`up --config '${config}'`),
  })
  expect(await ringcache('init', '--nodes', '5')).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('already exists'),
  })
  expect(await loadClusterConfig(config)).toMatchObject({
    nodes: [1, 2, 3].map((n) => ({ address: `127.0.0.1:740${n}`, http: { text: `127.0.0.1:750${n}` } })),
    snapshots: { onStop: true },
  })
  const other = join(folder, 'other.yaml')
  await runCommand(['init', '--config', other])
  expect((await loadClusterConfig(other)).nodes[0]?.dataDir).toBe(join(folder, 'data/other/node1'))
  const { name } = await loadClusterConfig(config)
  expect(name).toMatch(/^ringcache-local-\w+$/)
  expect((await loadClusterConfig(other)).name).toBe(`${name}-other`)
})

it('`up --detach` runs the cluster until `down`, and the next `up` restores the values', async () => {
  await init(3)
  const up = await ringcache('up', '--detach')
  expect(up).toMatchObject({ code: 0, stdout: expect.stringMatching(/^ready {2}3 nodes/) })
  const [, dashboard = ''] = /Dashboard: (\S+)/.exec(up.stdout) ?? []
  expect((await fetch(dashboard)).headers.get('content-type')).toContain('text/html')
  expect((await health('--member')).code).toBe(0)
  expect((await ringcache('key', 'set', 'greeting', '"hello"', ...PATIENT_COMMAND)).code).toBe(0)
  expect(await ringcache('up')).toMatchObject({ code: 1, stderr: expect.stringContaining('already running') })

  const first = pidOf('node1')
  process.kill(pidOf('node3'), 'SIGKILL')
  await expect
    .poll(() => health())
    .toMatchObject({ code: 2, stdout: expect.stringMatching(/22403 +unreachable/) })
  await expect.poll(async () => (await health('--node', 'node1')).code).toBe(0)
  expect((await ringcache('up', '--detach')).code).toBe(0)
  expect(pidOf('node1')).toBe(first)

  const valid = readFileSync(config)
  appendFileSync(config, 'a mistake: [')
  expect(await ringcache('down')).toMatchObject({ code: 0, stdout: '3 nodes stopped\n' })
  writeFileSync(config, valid)
  expect((await ringcache('up', '--detach')).code).toBe(0)
  expect((await ringcache('key', 'get', 'greeting', ...PATIENT_COMMAND)).stdout).toContain('hello')
})

it('`up` does not report ready while partitions await recovery, but leaves the nodes running', async () => {
  await init(1)
  writeFileSync(config, readFileSync(config, 'utf8').replace('partitions: 8', '$&, onMajorityLoss: block'))
  expect((await ringcache('up', '--detach')).code).toBe(0)
  await ringcache('down')
  expect(await ringcache('up', '--detach')).toMatchObject({
    code: 2,
    stdout: '',
    stderr: expect.stringContaining('run `ringcache cluster recover --accept-loss'),
  })
  expect((await health('--member')).code).toBe(3)
  expect((await ringcache('cluster', 'recover', '--accept-loss', ...PATIENT_COMMAND)).code).toBe(0)
  await expect.poll(async () => (await ringcache('up', '--detach')).stdout).toMatch(/^ready/)
})

it('`up` preserves the log of a crashed node across repeated restarts', async () => {
  await init(1)
  const log = join(folder, '.ringcache/node1.log')
  await ringcache('up', '--detach')
  process.kill(pidOf('node1'), 'SIGKILL')
  await expect.poll(() => runningIn(homeOf(config))).toEqual([])
  const ofCrash = readFileSync(log, 'utf8')
  expect(ofCrash).toContain('listening')
  for (const words of [['up', '--detach'], ['down'], ['up', '--detach']])
    expect((await ringcache(...words)).code).toBe(0)
  expect(readFileSync(log, 'utf8')).toContain(ofCrash)
})

it.each([
  ['down', 0],
  ['a crash', 3],
])('when all nodes have ended because of %s, `up` exits with code %i', async (cause, code) => {
  await init(1)
  const { child, ended } = launch(['up', '--config', config], { stdio: ['ignore', 'pipe', 'ignore'] })
  let said = ''
  child.stdout?.on('data', (part) => {
    said += part
  })
  await expect.poll(() => said).toMatch(/^ready {2}1 node /m)
  if (cause === 'down') await ringcache('down')
  else process.kill(pidOf('node1'), 'SIGKILL')
  expect((await ended).code).toBe(code)
})

it('`health` distinguishes a node that waits for its cluster from a node that is not running', async () => {
  await init(3)
  expect((await health('--node', 'node1')).code).toBe(2)
  expect(await health('--node', 'node9')).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('it has node1'),
  })
  const { child, ended } = launchNode(config, 'node1', { stdio: 'ignore' })
  onTestFinished(async () => void (child.kill('SIGKILL') && (await ended)))
  await expect
    .poll(() => health('--node', 'node1'))
    .toMatchObject({ code: 3, stdout: expect.stringContaining('not serving') })
  expect(await health('--node', 'node1', '--live')).toMatchObject({
    code: 0,
    stdout: expect.stringContaining('alive'),
  })

  // `up` must report the port as in use, because `up` did not start the node on that port. It makes no difference that
  // the node belongs to this cluster.
  expect(await ringcache('up', '--detach')).toMatchObject({
    code: 1,
    stderr: expect.stringContaining(`Port ${PORT} for node1 is already in use`),
  })
  // The script `cluster.mjs` must list the running node as "foreign", which means that the script did not start it.
  const script = [resolve(import.meta.dirname, '../../../scripts/cluster.mjs'), '--config', config, 'status']
  await expect.poll(() => spawnSync(process.execPath, script).stdout.toString()).toMatch(/node1 .* foreign/)
})

it('`up` shows why a node exited during startup, and stops the other nodes', async () => {
  await init(2)
  mkdirSync(join(folder, 'data'))
  writeFileSync(join(folder, 'data/node2'), '')
  expect(await ringcache('up', '--detach')).toMatchObject({
    code: 3,
    stderr: expect.stringMatching(/node2 ended while it started:\n.*is not a folder/s),
  })
  expect((await ringcache('down')).stdout).toBe('no node was running\n')
})

it('`down` fails if a node could not save its last snapshot', async () => {
  await init(1)
  mkdirSync(join(folder, 'data/node1'), { recursive: true })
  writeFileSync(join(folder, 'data/node1/snapshots'), 'not a folder')
  expect((await ringcache('up', '--detach')).code).toBe(0)
  expect(await ringcache('down')).toMatchObject({
    code: 3,
    stderr: expect.stringMatching(/^node1 stopped with an error: .*snapshot was not saved/m),
  })
  expect(readFileSync(join(folder, '.ringcache/node1.log'), 'utf8')).not.toMatch(/^\s+at /m)
})

/**
 * Starts a fake node process that the launcher recognizes as node1. The process runs the code in `onStop` when it
 * receives SIGTERM.
 */
async function startFakeNode(onStop: string): Promise<NodeProcess> {
  const main = join(folder, 'main.js')
  const node = new NodeProcess(homeOf(config), 'node1')
  mkdirSync(join(folder, '.ringcache'))
  const log = `const log = (msg) => require('fs').appendFileSync(${JSON.stringify(node.logFile)}, JSON.stringify({ msg }) + '\\n')`
  writeFileSync(
    main,
    `${log}; process.on('SIGTERM', () => { ${onStop} }); console.log(); process.stdin.resume()`,
  )
  const args = ['--max-semi-space-size=16', main, 'start', '--config', config, '--node', 'node1']
  const child = spawn(process.execPath, args)
  onTestFinished(() => void child.kill('SIGKILL'))
  await once(child.stdout, 'data')
  writeFileSync(join(folder, '.ringcache/node1.pid'), `${child.pid}\n`)
  return node
}

it('`down` names the node that it waits for, and fails if that node dies while stopping', async () => {
  await startFakeNode("log('stopping')")
  const { child, ended } = launch(['down', '--config', config], { stdio: ['ignore', 'ignore', 'pipe'] })
  let said = ''
  child.stderr?.on('data', (part) => {
    said += part
  })
  await expect.poll(() => said).toContain('waiting for node1 to stop')
  await expect.poll(() => new NodeProcess(homeOf(config), 'node1').lastLines(1)).toContain('stopping')
  process.kill(pidOf('node1'), 'SIGKILL')
  expect((await ended).code).toBe(3)
  await expect.poll(() => said).toContain('node1 died while it stopped')
})

it("the launcher does not kill a stopping node while the node's snapshot is making progress", async () => {
  const node = await startFakeNode('')
  let looks = 0
  const failure = await node.stop({ limitMs: 0, stillMs: 10, saved: () => `${Math.min(++looks, 10)}` })
  expect(looks).toBeGreaterThan(10)
  expect(failure).toMatch(/was killed. Its last changes may be in no snapshot/)
})

it('`down` does not stop an unrelated process that has the pid of a former node', async () => {
  const [main, flag] = [join(folder, 'main.js'), '--max-semi-space-size=16']
  writeFileSync(main, 'console.log(); process.stdin.resume()')
  mkdirSync(join(folder, '.ringcache'))
  const stopsProcess = async (...args: string[]): Promise<number> => {
    const other = spawn(process.execPath, [...args, '--node', 'node1'])
    onTestFinished(() => void other.kill())
    await once(other.stdout, 'data')
    writeFileSync(join(folder, '.ringcache/node1.pid'), `${other.pid}\n`)
    return stopCluster(config)
  }
  expect(await stopsProcess(main, 'health')).toBe(0)
  expect(await stopsProcess(main, 'start', '--config', config)).toBe(0)
  expect(await stopsProcess(flag, main, 'start', '--config', join(folder, 'other.yaml'))).toBe(0)
  expect(await stopsProcess(flag, main, 'start', '--config', join(folder, 'inner/cluster.yaml'))).toBe(0)
  // Processes with these command lines must be stopped, because the launcher starts its nodes in exactly this way.
  // `5-nodes.yaml` is the configuration that the launcher generates for `--nodes 5`.
  for (const file of [config, join(folder, '.ringcache/5-nodes.yaml')])
    expect(await stopsProcess(flag, main, 'start', '--config', file)).toBe(1)
})

/**
 * Code snippets that imitate process managers. Each defines a function `start()` that runs the command in `args`. A
 * manager may keep its children's event loops alive in order to communicate with them.
 */
const MANAGERS = {
  'a shell or systemd': "const start = () => spawn(process.execPath, args, { stdio: 'inherit' })",
  'a process manager that loads its own code into the node':
    "const start = () => fork(args[0], args.slice(1), { execArgv: ['--import', 'data:text/javascript,setInterval(() => {}, 1000)'] })",
  'the cluster module':
    'cluster.setupPrimary({ exec: args[0], args: args.slice(1) }); const start = () => cluster.fork().process',
}

it.for(Object.entries(MANAGERS))(
  'a node that runs under %s exits with a clear message if its port is in use',
  async ([, start]) => {
    writeFileSync(config, `nodes: [{ id: node1, address: '127.0.0.1:${PORT}', dataDir: none }]`)
    const manager = join(folder, 'manager.cjs')
    writeFileSync(
      manager,
      `const [{ fork, spawn }, cluster, args] = [require('child_process'), require('cluster'), process.argv.slice(2)]
    ${start}
    const children = [start(), start()]
    const end = () => children.forEach((child) => child.kill())
    process.once('SIGTERM', end)
    for (const child of children) child.on('exit', (code) => { process.exitCode ??= code; end() })`,
    )
    const child = spawn(process.execPath, [manager, MAIN, 'start', '--config', config, '--node', 'node1'])
    onTestFinished(() => void child.kill())
    const said = text(child.stderr)
    child.stdout.resume()
    await expect.poll(() => child.exitCode).toBe(1)
    expect(await said).toMatch(new RegExp(`^port ${PORT} is already in use[^\\n]*\\n$`))
  },
)
