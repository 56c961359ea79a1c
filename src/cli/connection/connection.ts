/** Options shared by all operator commands: which cluster to connect to, and how to print the answer. */

import { existsSync } from 'node:fs'
import { type Command, Option } from 'commander'
import { AdminChannel } from '../../adapters/grpc/admin-channel.ts'
import { adminServiceOf, loadProtos } from '../../adapters/grpc/proto.ts'
import { environmentToken } from '../../adapters/system/environment-token.ts'
import { systemScheduler } from '../../adapters/system/scheduler.ts'
import { adminClient } from '../../admin/admin-client.ts'
import { EveryNode } from '../../admin/every-node.ts'
import { loadClusterConfig } from '../../config/load.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { AdminApi } from '../../wire/admin.ts'
import { listed } from '../arguments/listed.ts'
import { duration } from '../arguments/quantities.ts'
import { connectorOf } from './tls.ts'

export interface SharedOptions {
  readonly address?: readonly string[]
  readonly config: string
  readonly output: 'text' | 'json'
  /** Milliseconds. */
  readonly timeout: number
}

const DEFAULT_CONFIG = 'cluster.yaml'
const DEFAULT_ADDRESS = '127.0.0.1:7401'
const TIMEOUT_MS = 5_000

export function withSharedOptions(command: Command): Command {
  return command
    .option(
      '-a, --address <host:port,...>',
      'addresses of nodes, tried in this order; one that answers is enough',
      listed,
    )
    .option('-c, --config <file>', 'configuration file with the addresses, if none are given', DEFAULT_CONFIG)
    .addOption(new Option('-o, --output <form>', 'output format').choices(['text', 'json']).default('text'))
    .addOption(
      new Option('--timeout <duration>', 'time limit for the answer of a node')
        .argParser(duration)
        .default(TIMEOUT_MS, '5s'),
    )
}

/** Runs `work` with a connection to the cluster, and closes it afterwards. */
export async function withCluster(
  options: SharedOptions,
  run: (api: AdminApi) => Promise<void>,
): Promise<void> {
  const addresses = await addressesOf(options)
  const definition = adminServiceOf(loadProtos())
  const tls = await connectorOf(options.config)
  const channels = addresses.map((address) => new AdminChannel(address, definition, tls, tokenOfCommand))
  try {
    await run(adminClient(channels, options.timeout))
  } finally {
    for (const channel of channels) channel.close()
  }
}

/** Runs `work` with connections to all nodes, and closes them afterwards. */
export async function withEveryNode(
  options: SharedOptions,
  run: (nodes: EveryNode) => Promise<void>,
): Promise<void> {
  const addresses = await addressesOf(options)
  const definition = adminServiceOf(loadProtos())
  const tls = await connectorOf(options.config)
  const open = (address: string): AdminChannel => new AdminChannel(address, definition, tls, tokenOfCommand)
  const nodes = new EveryNode(open, addresses, options.timeout)
  try {
    await run(nodes)
  } finally {
    nodes.close()
  }
}

async function tokenOfCommand(): Promise<string> {
  const source = environmentToken(process.env) ?? ''
  return typeof source === 'string' ? source : source()
}

export function pause(delayMs: number): Promise<void> {
  return new Promise((resolve) => systemScheduler.after(delayMs, () => resolve()))
}

export async function addressesOf({ address, config }: SharedOptions): Promise<readonly string[]> {
  const given = address ?? process.env['RINGCACHE_ADDRESS']?.split(',')
  if (given !== undefined) {
    const addresses = given.flatMap((one) => one.split(',')).map((one) => one.trim())
    const wrong = addresses.find((one) => !/^.+:\d+$/.test(one))
    if (wrong !== undefined)
      throw new CacheError(
        'CONFIGURATION',
        `"${wrong}" is no address; write host:port, such as ${DEFAULT_ADDRESS}`,
      )
    return addresses
  }
  if (config === DEFAULT_CONFIG && !existsSync(config)) return [DEFAULT_ADDRESS]
  return (await loadClusterConfig(config)).nodes.map((node) => node.address)
}
