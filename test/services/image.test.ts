/**
 * Tests the image in real containers. Podman builds the Dockerfile, and then runs the Dockerfile's example, the proxy
 * and compose.yaml.
 */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import { THIS_BUILD } from '../harness/processes.ts'
import { hasPodman, Podman } from '../support/image/podman.ts'
import { PATIENT_COMMAND } from '../support/runner/patience.ts'

const MIB = 1024 * 1024
const IMAGE = 'ringcache'
const ONE = ['127.0.0.1:7401']
const THREE = [...ONE, '127.0.0.1:7402', '127.0.0.1:7403']
const COMPOSED = ['ringcache_node1_1', 'ringcache_node2_1', 'ringcache_node3_1'] as const
const LOCKED_DOWN = ['--read-only', '--read-only-tmpfs=false', '--cap-drop=ALL']
const EACH_SECOND = { interval: 1000 }

const memoryFlags = (size: string): string[] => [`--memory=${size}`, `--memory-swap=${size}`]
const textOf = (file: string): string => readFileSync(join(THIS_BUILD, file), 'utf8')

describe.skipIf(!hasPodman)('the container image', () => {
  let podman: Podman

  beforeAll(() => {
    podman = new Podman()
    return podman.build(IMAGE)
  })
  afterEach(() => podman.clear())
  afterAll(() => podman.close())

  const checkHealth = (name: string) => podman.call('healthcheck', 'run', name)
  const untilHealthy = (name: string) => expect.poll(() => checkHealth(name), EACH_SECOND).toBe('')
  const untilLogged = (name: string, text: string) =>
    expect.poll(() => podman.call('logs', name), EACH_SECOND).toContain(text)
  const command = (name: string, line: string) =>
    podman.call('exec', name, 'ringcache', ...line.split(' '), ...PATIENT_COMMAND)

  /** Runs the `docker run` example from the Dockerfile's header comment, and waits until the container is healthy. */
  async function startExample(...flags: readonly string[]): Promise<void> {
    const [, example = ''] = /docker run (.*)/.exec(textOf('Dockerfile').replaceAll('\\\n#', '')) ?? []
    await podman.run('--detach', '--name=one', ...flags, ...example.split(/ +/))
    await untilHealthy('one')
  }

  async function stopExample(): Promise<void> {
    await podman.call('stop', 'one')
    expect(await podman.call('inspect', '--format={{.State.ExitCode}}', 'one')).toBe('0')
    await podman.call('rm', 'one')
  }

  async function composeUp(...services: readonly string[]): Promise<void> {
    await podman.compose('up', '--detach', '--no-build', ...services)
    for (const name of COMPOSED) await untilHealthy(name)
    await command(COMPOSED[0], 'cluster safe --wait')
  }

  /**
   * Runs a task of the test client in a container, and returns its result. The client reaches the nodes through their
   * published ports.
   */
  async function client<Result = number>(task: string, nodes: readonly string[]): Promise<Result> {
    const program = '--volume=./test/support/image/client.mjs:/app/client.mjs:ro'
    const flags = ['--rm', `--name=${task}`, '--network=host', '--entrypoint=node', program]
    const printed = await podman.run(...flags, IMAGE, 'client.mjs', task, ...nodes)
    return JSON.parse(printed.split('\n').at(-1) ?? '')
  }

  describe('with one node', () => {
    it('the node keeps its entries when it restarts in a new, read-only container without capabilities', async () => {
      await startExample()
      const written = await client('write', ONE)
      await stopExample()
      await startExample(...LOCKED_DOWN)
      expect(await client('read', ONE)).toBe(written)
    })

    it('`ringcache status` works through `podman exec`', async () => {
      await startExample()
      expect(await command('one', 'status')).toContain('1 of 1 up')
    })

    it('`backup create` fails with a clear error if the backup folder is read-only', async () => {
      await startExample(...LOCKED_DOWN)
      await expect(command('one', 'backup create --to ./backups')).rejects.toThrow('read-only')
    })

    it("the node derives its memory limit from the container's limit", async () => {
      await startExample(...memoryFlags('512m'))
      expect(await podman.call('logs', 'one')).toContain('the node takes 384mb')
      expect(await command('one', 'metrics show')).toMatch(new RegExp(`memory_limit_bytes.* ${384 * MIB}\n`))
      // Catch the error, because `cluster check` always fails on a single node, whose data has no second copy.
      const findings = await command('one', 'cluster check').catch(String)
      expect(findings).toContain('have one copy')
      expect(findings).not.toContain('was edited')
    })

    it('the node survives a backup and a restart while its 512 MB container is full of data', async () => {
      await startExample(...memoryFlags('512m'))
      // Run the health check as often as Docker would, because the check competes with the node for the container's
      // memory.
      const checks = setInterval(() => checkHealth('one').catch(() => {}), 5000)
      try {
        expect(await client('fill', ONE)).toBeGreaterThan(128 * MIB)
        await command('one', 'backup create full --to data/backups')
        await command('one', 'backup verify full --to data/backups')
        const bytes = await client('filledBytes', ONE)
        await stopExample()
        await startExample(...memoryFlags('512m'))
        expect(await client('filledBytes', ONE)).toBeGreaterThanOrEqual(0.98 * bytes)
        await stopExample()
      } finally {
        clearInterval(checks)
      }
    })
  })

  it("divides the container's memory among the nodes that `ringcache up` starts", async () => {
    const nodes = [1, 2, 3].map((n) => ({ id: `node${n}`, address: `127.0.0.1:740${n}` }))
    const script = `echo '${JSON.stringify({ nodes })}' >cluster.yaml && ringcache up --detach && cat .ringcache/*.log`
    const flags = [...memoryFlags('1g'), '--workdir=/app/data', '--entrypoint=sh']
    const printed = await podman.run(...flags, IMAGE, '-c', script)
    expect(printed.match(/the node takes 298mb/g)).toHaveLength(3)
  })

  describe('with the Redis proxy', () => {
    it.each([
      '--embedded',
      '--embedded --insecure --listen 0.0.0.0:6390',
      '--lazy --address 127.0.0.1:7401 --listen=127.0.0.1:6391',
    ])('the health check passes while the proxy runs, and fails when the proxy hangs (%s)', async (flags) => {
      await podman.run('--detach', '--name=proxy', ...LOCKED_DOWN, IMAGE, 'proxy', ...flags.split(' '))
      await untilLogged('proxy', 'ready')
      await checkHealth('proxy')
      await podman.call('kill', '--signal=STOP', 'proxy')
      await expect(checkHealth('proxy')).rejects.toThrow('unhealthy')
    })

    it('the health check passes for a TLS proxy that runs under an init process and a shell', async () => {
      const tls = '--cert certs/node1.crt --key certs/node1.key'
      const script = `ringcache init && ringcache cert init && ringcache proxy --embedded ${tls}`
      const flags = ['--init', '--workdir=/app/data', '--entrypoint=sh']
      await podman.run('--detach', '--name=proxy', ...flags, IMAGE, '-c', script)
      await untilLogged('proxy', 'rediss://')
      await checkHealth('proxy')
    })

    it('the health check fails if the container also runs a node that is not serving', async () => {
      const script = 'ringcache start -c /etc/ringcache/cluster.yaml -n node1 & ringcache proxy --embedded'
      const flags = ['--hostname=node1', '--network=none', '--volume=./docker:/etc/ringcache:ro']
      await podman.run('--detach', '--name=both', ...flags, '--entrypoint=sh', IMAGE, '-c', script)
      for (const text of ['ready: Redis', '"listening"']) await untilLogged('both', text)
      await expect(checkHealth('both')).rejects.toThrow('unhealthy')
    })
  })

  describe('with compose.yaml', () => {
    it('no write is lost or duplicated when a killed node restarts in a new container', async () => {
      await composeUp()
      const written = await client('write', THREE)
      const counted = client<{ acknowledged: number; failed: number; sum: number }>('count', THREE)
      await untilLogged('count', 'counting')
      await podman.call('kill', COMPOSED[1])
      await podman.call('rm', '--force', '--time=0', COMPOSED[1])
      await composeUp('node2')
      await podman.call('kill', '--signal=TERM', 'count')
      const { acknowledged, failed, sum } = await counted
      expect(acknowledged).toBeGreaterThan(failed)
      expect(sum).toBeGreaterThanOrEqual(acknowledged)
      expect(sum).toBeLessThanOrEqual(acknowledged + failed)
      expect(await client('read', THREE)).toBe(written)
      expect(await command(COMPOSED[0], 'status')).toContain('3 of 3 up')
    })

    it("the guide's steps restore a backup from a folder into new nodes", async () => {
      await composeUp()
      const written = await client('write', THREE)
      await command(COMPOSED[0], 'backup create before-upgrade --to ./backups')
      await command(COMPOSED[1], 'backup verify before-upgrade --to ./backups')
      await podman.call('rm', '--force', '--time=0', ...COMPOSED)
      await podman.call('volume', 'rm', 'ringcache_node1', 'ringcache_node2', 'ringcache_node3')
      await composeUp()
      expect(await client('read', THREE)).toBe(0)
      await command(COMPOSED[2], 'backup restore before-upgrade --to ./backups')
      expect(await client('read', THREE)).toBe(written)
    })
  })
})
