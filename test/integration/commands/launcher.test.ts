/**
 * Tests the launcher and `npm start` from a user's point of view, with real processes, their output and their exit
 * codes.
 */

import { readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import path from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { launchScript } from '../../harness/processes.ts'
import { PATIENT_COMMAND } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const FIRST_PORT = 7600
const HTTP_PORT = 22_440

const run = (...args: string[]) => launchScript(args).finished

describe('launcher', () => {
  let folder: string
  let config: string

  beforeEach(() => {
    folder = folderForTest()
    config = path.join(folder, 'cluster.yaml')
    const nodes = [1, 2, 3].map(
      (n) =>
        `  - { id: node${n}, address: '127.0.0.1:${FIRST_PORT + n}', http: '127.0.0.1:${HTTP_PORT + n}' }`,
    )
    writeFileSync(config, `name: test\nnodes:\n${nodes.join('\n')}\nreplication: { partitions: 64 }\n`)
  })
  afterEach(() => cluster('down'))

  const cluster = (...args: string[]) => run('scripts/cluster.mjs', '--config', config, ...args)
  const pidOf = (node: string): number =>
    Number(readFileSync(path.join(folder, '.ringcache', `${node}.pid`), 'utf8'))

  it('starts and stops a cluster, kills a node, and restarts one node or all nodes', async () => {
    expect((await cluster('status')).code).toBe(3)
    const up = await cluster('up')
    expect(up).toMatchObject({ code: 0, output: expect.stringMatching(/node1 +127\.0\.0\.1:7601 +serving/) })
    expect((await cluster('status')).code).toBe(0)
    expect((await cluster('logs', 'node2')).output).toContain('"msg":"listening"')
    const first = clusterIdOf(folder)

    const pid = pidOf('node2')
    expect((await cluster('kill', 'node2')).output).toContain('node2 killed')
    await ended([pid])
    const status = await cluster('status')
    expect(status).toMatchObject({
      code: 3,
      output: expect.stringMatching(/node2 +127\.0\.0\.1:7602 +stopped/),
    })
    expect((await cluster('restart', 'node2')).output).toMatch(/node2 .* serving/)

    expect((await cluster('restart', '--all')).output).toMatch(/node2 .* serving/)
    expect(clusterIdOf(folder)).toBe(first)
    const pids = ['node1', 'node2', 'node3'].map(pidOf)
    expect((await cluster('down')).output).toContain('3 nodes stopped')
    await ended(pids)
  })

  it('starts as many nodes as --nodes says, even if the configuration lists fewer', async () => {
    const up = await cluster('up', '--nodes', '5')
    expect(up).toMatchObject({ code: 0, output: expect.stringMatching(/node5 +127\.0\.0\.1:7605 +serving/) })
    expect((await cluster('down', '--nodes', '5')).output).toContain('5 nodes stopped')
  })

  it('runs a cluster with TLS after `cert init`, even if --nodes changes the number of nodes', async () => {
    const cert = await run('dist/cli/main.js', 'cert', 'init', '-c', config)
    expect(cert).toMatchObject({ code: 0, output: expect.stringContaining('Added a `tls` section') })
    const start = launchScript(['scripts/start.ts', '--config', config])
    await start.printed(/^ready {2}3 nodes of test serve/m)
    expect(start.output).toContain("certs/ca.crt', cert: '")
    const status = await run('dist/cli/main.js', 'status', '-c', config, ...PATIENT_COMMAND)
    expect(status).toMatchObject({ code: 0, output: expect.stringContaining('3 of 3 up') })
    start.child.kill('SIGINT')
    expect((await start.finished).code).toBe(0)
    const fewer = await cluster('up', '--nodes', '2')
    expect(fewer).toMatchObject({ code: 0, output: expect.stringMatching(/node2 .* serving/) })
    await cluster('down', '--nodes', '2')
  })

  it('names the port that is in use and starts nothing', async () => {
    const blocker = createServer().listen(FIRST_PORT + 2, '127.0.0.1')
    const up = await cluster('up')
    expect(up).toMatchObject({
      code: 1,
      output: expect.stringMatching(/Port 7602 for node2 is already in use.*\n.*another address/),
    })
    expect((await cluster('status')).output).toMatch(/node1 .* stopped/)
    blocker.close()
  })

  it('reports mistakes in the configuration and on the command line', async () => {
    writeFileSync(config, 'nodes:\n  - { id: node1, adress: 127.0.0.1:7601 }\n')
    const mistake = await cluster('up')
    expect(mistake.code).toBe(1)
    expect(mistake.output).toMatch(/cluster\.yaml:2:\d+/)
    expect(mistake.output).not.toContain('    at ')
    expect(await run('scripts/cluster.mjs', '--config', '/no/such.yaml', 'up')).toMatchObject({
      code: 1,
      output: expect.stringContaining('cannot be read'),
    })
    expect((await cluster('up', '--nodes', 'many')).code).toBe(1)
    writeFileSync(config, `nodes:\n  - { id: node1, address: '127.0.0.1:${FIRST_PORT + 1}' }\n`)
    expect(await cluster('kill', 'node9')).toMatchObject({
      code: 1,
      output: expect.stringContaining('no node node9'),
    })
  })

  it('refuses a node that is not in the configuration, and an unsecured non-loopback address', async () => {
    const main = 'dist/cli/main.js'
    expect(await run(main, 'start', '--config', config, '--node', 'node9')).toMatchObject({
      code: 1,
      output: expect.stringContaining('it has node1, node2, node3'),
    })
    writeFileSync(config, `nodes:\n  - { id: node1, address: '0.0.0.0:${FIRST_PORT + 1}' }\n`)
    expect(await run(main, 'start', '--config', config, '--node', 'node1')).toMatchObject({
      code: 1,
      output: expect.stringContaining('insecure: true'),
    })
  })

  it('runs under `npm start`, survives a killed node, and stops all nodes on Ctrl-C', async () => {
    const start = launchScript(['scripts/start.ts', '--config', config])
    await start.printed(/^ready {2}3 nodes of test serve/m)
    expect(start.output).toContain("connect({ nodes: ['127.0.0.1:7601'] })")
    expect(start.output).toContain(`Dashboard: http://127.0.0.1:${HTTP_PORT + 1}/`)
    const pids = ['node1', 'node2', 'node3'].map(pidOf)
    expect(await run('scripts/start.ts', '--config', config)).toMatchObject({
      code: 1,
      output: expect.stringContaining(`stop it with \`node scripts/cluster.mjs --config ${config} down\``),
    })
    expect(start.output).toContain(`kill a node: node scripts/cluster.mjs --config ${config} kill node3`)
    await cluster('kill', 'node3')
    await start.printed(/node3 is stopped/)
    start.child.kill('SIGINT')
    expect((await start.finished).code).toBe(0)
    expect(start.output).toMatch(/stopping …\n(waiting for .*\n)*stopped\n$/)
    await ended(pids)
  })

  it('leaves no node running when `npm start` is killed', async () => {
    const start = launchScript(['scripts/start.ts', '--config', config])
    await start.printed(/^ready/m)
    const pids = ['node1', 'node2', 'node3'].map(pidOf)
    await start.end('SIGKILL')
    await ended(pids)
  })
})

function clusterIdOf(folder: string): string | undefined {
  const log = readFileSync(path.join(folder, '.ringcache', 'node1.log'), 'utf8')
  return log.match(/"clusterId":"[0-9a-f]{32}"/g)?.at(-1)
}

/**
 * Waits until the processes are gone. This can take a moment, because an orphaned process exists until its new parent
 * has reaped it.
 */
async function ended(pids: readonly number[]): Promise<void> {
  await expect.poll(() => pids.filter(isAlive)).toEqual([])
}

function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0)
    return true
  } catch {
    return false
  }
}
