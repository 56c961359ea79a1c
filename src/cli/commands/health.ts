/**
 * `ringcache health`: checks whether nodes are serving. The command suits both manual use and container health checks.
 */

import { Option } from 'commander'
import { checkHealth, type Health } from '../../adapters/grpc/health-check.ts'
import { ALONE, LIVENESS, READINESS, REPLICAS } from '../../adapters/grpc/server/health.ts'
import { loadClusterConfig } from '../../config/load.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import type { Command } from '../command.ts'
import {
  addressesOf,
  ClusterCommand,
  environmentAddresses,
  type SharedOptions,
} from '../connection/connection.ts'
import { EXIT } from '../exit-codes.ts'
import { print } from '../terminal/output.ts'
import { namedValues } from '../terminal/table.ts'

interface HealthOptions extends SharedOptions {
  readonly node?: string
  readonly member?: boolean
  readonly live?: boolean
}

const TEXTS = {
  serving: 'serving',
  'not serving': 'not serving: its log says why',
  unreachable: 'unreachable: check that the node runs at this address',
} as const
const STRAY_TEXT =
  'not serving: it has formed a cluster of its own. Stop it, move its data directory away, and start it with this configuration'

export function healthCommand(): Command {
  return new ClusterCommand('health')
    .description(
      'Check whether nodes serve. The command asks each address and needs no credentials. It exits with code 2 if a node does not answer, and with code 3 if one answers but does not serve.',
    )
    .example('', '--node node1', '--address 127.0.0.1:7401')
    .option('-n, --node <id>', 'ask only this node of the configuration')
    .option('--member', 'also require that the cluster has admitted the node')
    .addOption(
      new Option('--live', 'require only that the process works, even without a majority').conflicts(
        'member',
      ),
    )
    .action(async (options: HealthOptions) => {
      const texts = options.live === true ? { ...TEXTS, serving: 'alive' } : TEXTS
      const results = await Promise.all(
        (await chosenAddresses(options)).map(async (address) => {
          const health = await healthOf(address, options)
          return health === 'serving' && (await isStray(address, options))
            ? { address, health: 'not serving', text: STRAY_TEXT }
            : { address, health, text: texts[health] }
        }),
      )
      const nodes = results.map(({ address, health }) => ({ address, health }))
      print(options, nodes, () => namedValues(results.map(({ address, text }) => [address, text])))
      if (nodes.some(({ health }) => health === 'unreachable')) process.exitCode = EXIT.unreachable
      else if (nodes.some(({ health }) => health !== 'serving')) process.exitCode = EXIT.failed
    })
}

async function healthOf(address: string, { live, member, timeout }: HealthOptions): Promise<Health> {
  const health = await checkHealth(address, timeout, live === true ? LIVENESS : READINESS)
  return health === 'serving' && member === true ? checkHealth(address, timeout, REPLICAS) : health
}

/**
 * Returns whether the node has formed a single-node cluster, while most configured nodes belong to another cluster.
 * This happens if the node was started with a configuration that lists no other nodes, and the node itself cannot
 * detect it.
 *
 * The check is skipped if the addresses do not come from a configuration file, because such addresses may belong to
 * different clusters on purpose.
 */
async function isStray(address: string, options: HealthOptions): Promise<boolean> {
  if (options.live || (options.address ?? environmentAddresses()) !== undefined) return false
  const ask = (at: string, service: string): Promise<Health> => checkHealth(at, options.timeout, service)
  if ((await ask(address, ALONE)) !== 'serving') return false
  const areMembers = await Promise.all(
    (await addressesOf(options)).map(
      async (at) => (await ask(at, ALONE)) === 'not serving' && (await ask(at, REPLICAS)) === 'serving',
    ),
  )
  return areMembers.filter(Boolean).length > areMembers.length / 2
}

async function chosenAddresses(options: HealthOptions): Promise<readonly string[]> {
  if (options.node === undefined) return addressesOf(options)
  if (options.address !== undefined) throw invalidArgument('pass either --node or --address')
  const { nodes } = await loadClusterConfig(options.config)
  const node = nodes.find(({ id }) => id === options.node)
  if (node !== undefined) return [node.address]
  const known = nodes.map(({ id }) => id).join(', ')
  throw invalidArgument(`the configuration has no node ${options.node}; it has ${known}`)
}
