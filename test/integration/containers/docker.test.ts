/**
 * Tests the Docker image by running the Dockerfile's build steps in a folder. A node must run from that folder and pass
 * the image's health check.
 */

import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { cpSync, mkdtempSync, readdirSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import { dashboardUrl } from '../../../src/config/http-url.ts'
import { loadClusterConfig, parseClusterConfig } from '../../../src/config/load.ts'
import { buildStages, inImage, type Stage } from '../../support/image/dockerfile.ts'

const ROOT = path.resolve(import.meta.dirname, '../../..')
const PORT = 7590

describe('Dockerfile', () => {
  let folder: string
  let image: Stage
  let app: string
  let node: ChildProcess | undefined

  beforeAll(() => {
    folder = mkdtempSync(path.join(tmpdir(), 'ringcache-image-'))
    // Use a clean checkout as the build context: the tracked files, plus new files that are not ignored.
    const context = path.join(folder, 'context')
    const files = execFileSync('git', ['ls-files', '-co', '--exclude-standard'], {
      cwd: ROOT,
      encoding: 'utf8',
    })
    for (const file of files.trim().split('\n')) {
      if (/^(src|proto|scripts|docker)\/|^[^/]+$/.test(file))
        cpSync(path.join(ROOT, file), path.join(context, file))
    }
    image = buildStages(context, path.join(folder, 'stages'))
    app = path.join(image.root, 'app')
  })
  afterAll(() => {
    node?.kill('SIGKILL')
    rmSync(folder, { recursive: true, force: true })
  })

  it('builds a non-root image from a pinned release of Node.js', () => {
    expect(image.base).toMatch(/^node:2\d-/)
    expect(image.user).toBe('1000:1000')
  })

  it('puts only the files that a node needs into the image', () => {
    expect(readdirSync(app).sort()).toEqual(
      ['LICENSE', 'bin', 'data', 'dist', 'node_modules', 'package.json', 'proto', 'scripts'].sort(),
    )
  })

  it('installs the runtime dependencies, but no development tools', () => {
    const packages = readdirSync(path.join(app, 'node_modules'))
    expect(packages).toEqual(expect.arrayContaining(['pino', 'yaml', '@platformatic']))
    for (const name of ['typescript', 'vitest', 'knip']) expect(packages).not.toContain(name)
  })

  it("has a usage example that puts the node's data directory in the volume", async () => {
    const example = /-v (\S+):(\S+):ro ringcache$/m.exec(readFileSync(path.join(ROOT, 'Dockerfile'), 'utf8'))
    const [, file = '', mounted = ''] = example ?? []
    expect(image.cmd).toContain(mounted)
    cpSync(path.join(ROOT, file), path.join(image.root, mounted))
    const { nodes } = await loadClusterConfig(path.join(image.root, mounted))
    expect(nodes.map(({ id }) => id)).toEqual(image.cmd.slice(-1))
    expect(realpathSync(path.dirname(nodes[0]?.dataDir ?? ''))).toBe(realpathSync(path.join(app, 'data')))
  })

  it('builds an image in which tracing can start with an exporter', () => {
    const program = `const { startTracing } = await import('ringcache/otel')
      await (await startTracing({ endpoint: 'http://127.0.0.1:${PORT}', serviceName: 'image' })).stop()
      console.log('traced')`
    const options = { cwd: app, encoding: 'utf8' } as const
    expect(execFileSync(process.execPath, ['--input-type=module', '-e', program], options)).toBe('traced\n')
  })

  it('builds an image whose node passes the health check and shuts down cleanly on SIGTERM', async () => {
    const config = path.join(folder, 'cluster.yaml')
    // Enable JWT authentication to check that the image contains the package `jose`.
    const auth = `auth: { jwt: { secret: ${'s'.repeat(32)} } }`
    writeFileSync(config, `nodes:\n  - { id: node1, address: '127.0.0.1:${PORT}' }\n${auth}\n`)
    const [command = '', ...args] = image.entrypoint.map((word) => inImage(image, word))
    expect(image.cmd).toEqual(['start', '--config', '/etc/ringcache/cluster.yaml', '--node', 'node1'])
    const cmd = image.cmd.map((word) => (word === '/etc/ringcache/cluster.yaml' ? config : word))
    const env = { ...process.env, ...image.env, RINGCACHE_ADDRESS: `127.0.0.1:${PORT}` }
    const healthy = (): number => {
      try {
        execFileSync('sh', ['-c', image.healthcheck], { cwd: app, env, stdio: 'pipe' })
        return 0
      } catch (error) {
        return (error as { status: number }).status
      }
    }
    expect(healthy()).toBe(2)
    node = spawn(command, [...args, ...cmd], { cwd: app, env, stdio: ['ignore', 'pipe', 'inherit'] })
    await expect.poll(healthy, { interval: 200 }).toBe(0)
    const script = ['scripts/healthcheck.mjs', env.RINGCACHE_ADDRESS]
    await expect.poll(() => execFileSync(process.execPath, script, { cwd: app }).toString()).toBe('serving\n')
    const exit = new Promise((resolve) => node?.once('exit', (code) => resolve(code)))
    node.kill('SIGTERM')
    expect(await exit).toBe(0)
    expect(healthy()).toBe(2)
  })
})

describe('compose.yaml', () => {
  it('defines a service for each node in the cluster configuration', () => {
    const compose = parse(readFileSync(path.join(ROOT, 'compose.yaml'), 'utf8'), { merge: true })
    const config = parseClusterConfig(
      readFileSync(path.join(ROOT, 'docker/cluster.yaml'), 'utf8'),
      'cluster.yaml',
    )
    expect(config.insecure).toBe(true)
    expect(Object.keys(compose.services)).toEqual(config.nodes.map(({ id }) => id))
    expect(config.nodes.filter(({ id }) => 'build' in compose.services[id])).toHaveLength(1)
    for (const node of config.nodes) {
      const { id, host, port } = node
      const service = compose.services[id]
      expect(service.hostname).toBe(host)
      expect(service.command.slice(-2)).toEqual(['--node', id])
      expect(service.volumes[0]).toBe(`./docker:${path.dirname(service.command[2])}:ro`)
      expect(service.volumes[1]).toBe(`${id}:${node.dataDir}`)
      expect(compose.volumes).toHaveProperty(id)
      expect(Number.parseInt(service.stop_grace_period, 10) * 1000).toBeGreaterThan(
        config.snapshots?.stopTimeoutMs ?? Number.NaN,
      )
      expect(dashboardUrl(node, config)).toBe(`http://${service.ports[1].replace(/:\d+$/, '')}/`)
      // The ports must be published on loopback only, because the traffic is not encrypted.
      expect(service.ports).toEqual([
        expect.stringMatching(new RegExp(`^127\\.0\\.0\\.1:74\\d\\d:${port}$`)),
        expect.stringMatching(/^127\.0\.0\.1:75\d\d:7501$/),
      ])
    }
  })
})

describe('the systemd unit', () => {
  it("sets a stop timeout and a file descriptor limit that are high enough for a node's defaults", () => {
    const unit = readFileSync(path.join(ROOT, 'deploy/ringcache@.service'), 'utf8')
    const setting = (name: string): number => Number(new RegExp(`^${name}=(.*)`, 'm').exec(unit)?.[1])
    const text = "{ nodes: [{ id: a, address: '127.0.0.1:1' }], snapshots: {}, memory: { limit: 1024gb } }"
    const { snapshots, limits } = parseClusterConfig(text, 'cluster.yaml')
    expect(setting('TimeoutStopSec') * 1000).toBeGreaterThan(snapshots?.stopTimeoutMs ?? Number.NaN)
    expect(setting('LimitNOFILE')).toBeGreaterThanOrEqual(limits.streamsMax + 1024)
  })
})

/** This suite only checks the chart's files. test/services/kubernetes.test.ts installs the chart. */
describe('the Helm chart', () => {
  const read = (file: string) => parse(readFileSync(path.join(ROOT, file), 'utf8'))

  it('has the version of this release, and a valid default configuration', () => {
    expect(read('deploy/helm/Chart.yaml').appVersion).toBe(read('package.json').version)
    const rest = { nodes: [{ id: 'a', address: 'a:7401' }], tls: { clients: 'certificate-or-token' } }
    const text = JSON.stringify({ ...read('deploy/helm/values.yaml').config, ...rest })
    expect(parseClusterConfig(text, 'cluster.yaml').access).toHaveLength(2)
  })
})
