/** Options shared by all operator commands: which cluster to connect to, and how to print the answer. */

import { existsSync } from 'node:fs'
import { Option } from 'commander'
import { AdminChannel } from '../../adapters/grpc/admin-channel.ts'
import { loadAdminService } from '../../adapters/grpc/proto.ts'
import { systemClock } from '../../adapters/system/clock.ts'
import { environmentToken } from '../../adapters/system/environment-token.ts'
import { systemScheduler } from '../../adapters/system/scheduler.ts'
import { Admin } from '../../admin/admin.ts'
import { EveryNode, type OpenChannel } from '../../admin/every-node.ts'
import { DANGERS } from '../../admin/patience.ts'
import { loadClusterConfig } from '../../config/load.ts'
import type { Variables } from '../../config/variables.ts'
import { CacheError, type ErrorCode } from '../../kernel/errors.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import type { AdminApi } from '../../wire/services/admin.ts'
import { listed } from '../arguments/listed.ts'
import { duration } from '../arguments/quantities.ts'
import { COMMON_OPTIONS, Command } from '../command.ts'
import { type OutputOptions, outputOption } from '../terminal/output.ts'
import { type ExpectedCluster, withClusterNameCheck } from './meant-cluster.ts'
import { connectorOf } from './tls.ts'

export interface SharedOptions extends OutputOptions {
  readonly address?: readonly string[]
  readonly config: string
  /** The time to wait for a node, in milliseconds. */
  readonly timeout: number
  /** The variables that supply the token and the certificates. The default is the process's environment. */
  readonly variables?: Variables
}

const DEFAULT_CONFIG = 'cluster.yaml'
const DEFAULT_ADDRESS = '127.0.0.1:7401'
const TIMEOUT_MS = 5_000
/**
 * If a command fails with one of these error codes, it asks the cluster for problems that may explain the error, and
 * waits up to EXPLAIN_MS for the answer.
 */
const UNEXPLAINED: readonly ErrorCode[] = ['TIMEOUT', 'UNAVAILABLE', 'OUTCOME_UNKNOWN', 'NOT_READY']
const EXPLAIN_MS = 1500

/** A command that connects to a cluster. */
export class ClusterCommand extends Command {
  constructor(name: string) {
    super(name)
    const options = [
      new Option('-a, --address <host:port,...>', 'node addresses, tried in this order').argParser(listed),
      new Option('-c, --config <file>', 'configuration file of the cluster').default(DEFAULT_CONFIG),
      outputOption(),
      new Option('--timeout <duration>', 'how long to wait for a node')
        .argParser(duration)
        .default(TIMEOUT_MS, '5s'),
    ]
    for (const option of options) this.addOption(option.helpGroup(COMMON_OPTIONS))
  }

  /**
   * Sets the command's handler. `run` is called with an admin client, the parsed options, and the command's arguments.
   */
  clientAction<Options extends SharedOptions, Args extends unknown[]>(
    run: (admin: Admin, options: Options, ...args: Args) => Promise<void>,
  ): this {
    return this.action(() =>
      withAdmin(this.opts(), (admin) => run(admin, this.opts(), ...(this.processedArgs as Args))),
    )
  }

  /** Works like `clientAction`, but passes the raw admin API, for calls that the admin client does not offer. */
  adminAction<Options extends SharedOptions, Args extends unknown[]>(
    run: (api: AdminApi, options: Options, ...args: Args) => Promise<void>,
  ): this {
    return this.action(() =>
      withCluster(this.opts(), (api) => run(api, this.opts(), ...(this.processedArgs as Args))),
    )
  }
}

/** Calls `run` with a connection to the cluster, and closes it afterwards. */
export function withCluster(options: SharedOptions, run: (api: AdminApi) => Promise<void>): Promise<void> {
  return withEveryNode(options, (nodes) => run(nodes.any()))
}

/** Calls `run` with the client of `ringcache/admin`, and closes it afterwards. */
export function withAdmin<T>(options: SharedOptions, run: (admin: Admin) => Promise<T>): Promise<T> {
  return withEveryNode(options, (nodes) =>
    run(new Admin({ nodes, clock: systemClock, scheduler: systemScheduler })),
  )
}

/** Calls `run` with connections to all nodes, and closes them afterwards. */
async function withEveryNode<T>(options: SharedOptions, run: (nodes: EveryNode) => Promise<T>): Promise<T> {
  const addresses = await addressesOf(options)
  const nodes = new EveryNode(await channelOpener(options), addresses, options.timeout, systemScheduler)
  try {
    return await run(nodes)
  } catch (error) {
    throw await withClusterProblems(error, nodes)
  } finally {
    nodes.close()
  }
}

/** Extends an error's message with any current cluster problems that can make every command fail. */
async function withClusterProblems(error: unknown, nodes: EveryNode): Promise<unknown> {
  if (!(error instanceof CacheError) || !UNEXPLAINED.includes(error.code)) return error
  const limit = new AbortController()
  const check = await Promise.race([
    nodes.any().clusterCheck({}),
    sleep(systemScheduler, EXPLAIN_MS, limit.signal),
  ])
    .catch(() => undefined)
    .finally(() => limit.abort())
  const causes = (check?.findings ?? [])
    .filter(
      ({ code, message }) => DANGERS.includes(code) && !error.message.includes(message.split(':')[0] ?? ''),
    )
    .map(({ message }) => message)
  if (causes.length === 0) return error
  return new CacheError(error.code, [error.message, ...causes].join('\n'), { cause: error })
}

async function channelOpener(options: SharedOptions): Promise<OpenChannel> {
  const definition = loadAdminService()
  const tls = await connectorOf(options.config, options.variables)
  const meant = await expectedClusterOf(options)
  return (address, ...route) => {
    const channel = new AdminChannel(address, definition, tls, () => tokenOfCommand(options), ...route)
    return meant === undefined ? channel : withClusterNameCheck(channel, meant)
  }
}

async function tokenOfCommand({ variables = process.env }: SharedOptions): Promise<string> {
  const source = environmentToken(variables) ?? ''
  return typeof source === 'string' ? source : source()
}

export function pause(delayMs: number): Promise<void> {
  return sleep(systemScheduler, delayMs)
}

/**
 * Returns the cluster name that the configuration file gives, so that the command can refuse a different cluster.
 * Returns undefined if any cluster is acceptable. The file is ignored if `--address` is given, and the default file is
 * also ignored if RINGCACHE_ADDRESS is set.
 */
export async function expectedClusterOf({
  address,
  config,
}: SharedOptions): Promise<ExpectedCluster | undefined> {
  if (address !== undefined || !existsSync(config)) return undefined
  if (config === DEFAULT_CONFIG && environmentAddresses() !== undefined) return undefined
  const { name, isUnnamed } = await loadClusterConfig(config)
  return isUnnamed ? undefined : { name, file: config }
}

/** Returns undefined if RINGCACHE_ADDRESS is unset or blank. */
export function environmentAddresses(): readonly string[] | undefined {
  const text = process.env['RINGCACHE_ADDRESS']?.trim() ?? ''
  return text === '' ? undefined : text.split(',')
}

export async function addressesOf({ address, config }: SharedOptions): Promise<readonly string[]> {
  const given = address ?? environmentAddresses()
  if (given !== undefined) {
    const addresses = given.flatMap((one) => one.split(',')).map((one) => one.trim())
    const wrong = addresses.find((one) => !/^.+:\d+$/.test(one))
    if (wrong !== undefined)
      throw new CacheError(
        'CONFIGURATION',
        `"${wrong}" is not a valid address; use host:port, such as ${DEFAULT_ADDRESS}`,
      )
    return addresses
  }
  if (config === DEFAULT_CONFIG && !existsSync(config)) return [DEFAULT_ADDRESS]
  return (await loadClusterConfig(config)).nodes.map((node) => node.address)
}
