/**
 * Starts three ringcache nodes as separate processes, as `npm start` does, each with a replica of every partition. All
 * options have their defaults, except the addresses, the log level, options given on the command line and, for the soak
 * test, the size of the default region. The number of partitions is taken from the build's `ringcache init`.
 */

import { execFile } from 'node:child_process'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { ProxyNetwork } from '../../../test/harness/network/proxy-network.ts'
import { THIS_BUILD } from '../build.ts'
import { initialPartitions } from '../partitions.ts'
import type { Durability, Servers } from '../peer.ts'
import { requireFreePorts, ServerProcess } from './process.ts'

export interface RingcacheSettings {
  /** The number of nodes. The default is 3. */
  readonly nodes?: number
  readonly partitions?: number | undefined
  /** The size limit of the default region in the whole cluster. By default, the region has no limit. */
  readonly regionBytes?: number
  /**
   * Whether the default region is configured with `coherent: true`, which makes writes wait until clients have dropped
   * the old value from their near caches.
   */
  readonly isCoherent?: boolean
  /** The folder where each node writes a CPU profile of its whole run when it stops. */
  readonly profileFolder?: string
  /** The number of replicas of each entry, which defaults to 3. The `durability` of writes defaults to a quorum. */
  readonly copies?: number
  readonly durability?: Durability
  /** Additional lines to append to cluster.yaml. */
  readonly sections?: readonly string[]
  /**
   * A network of TCP proxies through which the nodes reach each other. No process may have been added to the network
   * yet, and its port range must begin with the first node's port.
   */
  readonly network?: ProxyNetwork | undefined
}

const NODES = 3
/**
 * The V8 flag that sizes the young generation. The benchmark passes it to the nodes, as the launcher, the container
 * image and the systemd unit do.
 */
const YOUNG_GENERATION = '--max-semi-space-size=16'
const healthcheck = join(THIS_BUILD, 'scripts', 'healthcheck.mjs')
const commandOf = (build: string): string => join(build, 'dist', 'cli', 'main.js')

/** Returns an error message if the checkout has not been built, or undefined if it is ready to be measured. */
export function missingRingcache(build: string = THIS_BUILD): string | undefined {
  return existsSync(commandOf(build))
    ? undefined
    : `${join(build, 'dist')} is not built: run npm run build there`
}

export async function startRingcache(
  firstPort: number,
  settings: RingcacheSettings,
  build: string = THIS_BUILD,
): Promise<Servers> {
  const ports = Array.from({ length: settings.nodes ?? NODES }, (_, at) => firstPort + at)
  await requireFreePorts(ports)
  const { network, partitions = initialPartitions(build) } = settings
  const ids = ports.map((_, at) => `node${at + 1}`)
  for (const id of ids) {
    await network?.addNode(id)
    network?.nodeIsUp(id, true)
  }
  const processes = ids.map((id, at) => {
    const redirect = network?.launch(id, process.execPath, [])
    const args = (folder: string): string[] => {
      const file = join(folder, 'cluster.yaml')
      writeFileSync(file, configuration(ports, { ...settings, partitions }))
      const command = [commandOf(build), 'start', '--config', file, '--node', id]
      return [YOUNG_GENERATION, ...(redirect?.args ?? []), ...profiling(at, settings), ...command]
    }
    return new ServerProcess(process.execPath, args, redirect?.env)
  })
  const stop = async (): Promise<void> => {
    await Promise.all(processes.map((node) => node.stop()))
  }
  try {
    for (const [at, node] of processes.entries()) {
      await node.waitFor('serving', () => serves(`127.0.0.1:${ports[at]}`), ports.length)
    }
  } catch (error) {
    await stop()
    throw error
  }
  const { profileFolder } = settings
  const { version } = JSON.parse(readFileSync(join(build, 'package.json'), 'utf8')) as { version: string }
  return {
    kind:
      build !== THIS_BUILD
        ? 'ringcache-build'
        : settings.isCoherent === true
          ? 'ringcache-coherent'
          : 'ringcache',
    addresses: ports.map((port) => `127.0.0.1:${port}`),
    pids: processes.map((node) => node.pid),
    versions: build === THIS_BUILD ? { ringcache: version } : { 'ringcache --build': version },
    profiles: profileFolder === undefined ? [] : ports.map((_, at) => join(profileFolder, nodeProfile(at))),
    stop,
  }
}

function profiling(at: number, { profileFolder }: RingcacheSettings): string[] {
  if (profileFolder === undefined) return []
  return ['--cpu-prof', `--cpu-prof-dir=${profileFolder}`, `--cpu-prof-name=${nodeProfile(at)}`]
}

function nodeProfile(at: number): string {
  return `node${at + 1}.cpuprofile`
}

function configuration(ports: readonly number[], settings: RingcacheSettings): string {
  const nodes = ports.map((port, at) => `  - { id: node${at + 1}, address: "127.0.0.1:${port}" }`)
  const size = settings.regionBytes === undefined ? [] : [`size: ${settings.regionBytes}`]
  const region = `{ ${[...size, ...(settings.isCoherent === true ? ['coherent: true'] : [])].join(', ')} }`
  return [
    'name: bench',
    'nodes:',
    ...nodes,
    `replication: { partitions: ${settings.partitions}, factor: ${settings.copies ?? Math.min(3, ports.length)}, durability: ${settings.durability ?? 'quorum'}, read: primary }`,
    'log: { level: warn }',
    `regions: { default: ${region} }`,
    ...(settings.sections ?? []),
    '',
  ].join('\n')
}

async function serves(address: string): Promise<boolean> {
  try {
    await promisify(execFile)(process.execPath, [healthcheck, address])
    return true
  } catch {
    return false
  }
}
