/** The servers that `bench latency` measures: ringcache nodes, or a Redis primary with its replicas. */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { NodeProcesses, serving } from '../../test/harness/node-processes.ts'
import { Recorded } from '../../test/harness/processes.ts'

export interface Setup {
  /** The folder of a built checkout, or `redis`. */
  readonly subject: string
  readonly copies: number
  readonly entries: number
  readonly memoryMb: number
  readonly portBase: number
  /** Whether no calls arrive beside the work. */
  readonly isIdle: boolean
}

export interface Deployment extends AsyncDisposable {
  /** Kills the last server and starts it without its data. */
  restartLast(): Promise<void>
}

export const VALUE_BYTES = 500
const HTTP_OFFSET = 10

export function addressesOf({ copies, portBase }: Setup, isHttp = false): string[] {
  return Array.from({ length: copies }, (_, i) => `127.0.0.1:${portBase + i + (isHttp ? HTTP_OFFSET : 0)}`)
}

export function deploy(setup: Setup, hasSnapshots: boolean): Promise<Deployment> {
  return setup.subject === 'redis' ? startRedis(setup) : startRingcache(setup, hasSnapshots)
}

async function startRingcache(setup: Setup, hasSnapshots: boolean): Promise<Deployment> {
  const { copies, portBase, memoryMb, subject } = setup
  const processes = new NodeProcesses(portBase, copies, {})
  processes.configure({
    nodes: processes.nodes.map(({ id, address }, i) => ({ id, address, http: addressesOf(setup, true)[i] })),
    log: { level: 'error' },
    replication: { partitions: 64, factor: copies },
    memory: { limit: `${memoryMb}mb` },
    regions: { default: {}, extra: {} },
    snapshots: { interval: hasSnapshots ? '30s' : '7d' },
    backup: { storage: { type: 'directory', path: 'backups' } },
    maintenance: {
      schedule: '0 3 29 2 *',
      tasks: [
        { type: 'cleanup', olderThan: '1s', regions: ['extra'] },
        { type: 'compact', threshold: 0.01 },
      ],
    },
  })
  for (const { id } of processes.nodes) processes.start(id, subject)
  await serving(processes.addresses, {})
  return {
    async restartLast() {
      await processes.kill(`node${copies}`)
      processes.start(`node${copies}`, subject)
    },
    [Symbol.asyncDispose]: () => processes[Symbol.asyncDispose](),
  }
}

async function startRedis({ copies, portBase, memoryMb }: Setup): Promise<Deployment> {
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-latency-'))
  const start = (i: number): Recorded =>
    new Recorded('redis-server', [
      ...`--bind 127.0.0.1 --port ${portBase + i} --repl-diskless-sync-delay 0`.split(' '),
      ...`--maxmemory ${memoryMb}mb --maxmemory-policy allkeys-lru`.split(' '),
      ...['--save', '', '--dir', mkdtempSync(join(folder, 'server-'))],
      ...(i === 0 ? [] : ['--replicaof', '127.0.0.1', String(portBase)]),
    ])
  const servers = Array.from({ length: copies }, (_, i) => start(i))
  await Promise.all(
    servers.map((server, i) => server.printed(i === 0 ? /Ready to accept/ : /Finished with success/)),
  )
  return {
    async restartLast() {
      await servers.pop()?.end('SIGKILL')
      servers.push(start(copies - 1))
      await servers.at(-1)?.printed(/Finished with success/)
    },
    async [Symbol.asyncDispose]() {
      await Promise.all(servers.map((server) => server.end('SIGKILL')))
      rmSync(folder, { recursive: true, force: true })
    },
  }
}
