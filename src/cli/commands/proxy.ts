/** `ringcache proxy`: serves Redis clients until a signal stops it. */

import { Option } from 'commander'
import { limitHeapGrowth, optimizeSooner } from '../../adapters/process/v8-tuning.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import type { Bytes } from '../../kernel/units.ts'
import { LISTEN_DEFAULT, type ProxyOptions } from '../../proxy/options.ts'
import { startCheckedProxy } from '../../proxy/start.ts'
import { listed } from '../arguments/listed.ts'
import type { Command } from '../command.ts'
import {
  addressesOf,
  ClusterCommand,
  expectedClusterOf,
  type SharedOptions,
} from '../connection/connection.ts'
import { requireExpectedCluster } from '../connection/meant-cluster.ts'
import { tlsOf } from '../connection/tls.ts'

interface Flags extends SharedOptions, Pick<ProxyOptions, 'lazy' | 'insecure' | 'http'> {
  readonly listen: string
  readonly embedded?: boolean
  readonly memory?: Bytes
  readonly database?: readonly string[]
  readonly cert?: string
  readonly key?: string
}

export function proxyCommand(): Command {
  return new ClusterCommand('proxy')
    .description(
      'Serve Redis clients from the cluster, until a signal stops the command. Run it beside each application. The password of a Redis client is a ringcache token.',
    )
    .example('', '--embedded', '--listen 127.0.0.1:6380 --database 0=sessions')
    .option('--listen <host:port>', 'where Redis clients connect', LISTEN_DEFAULT)
    .option('--database <n=region,...>', 'regions of databases (default: redis-N for database N)', listed)
    .addOption(
      new Option('--embedded', 'keep the entries in this process, without a cluster').conflicts([
        'address',
        'config',
      ]),
    )
    .option('--memory <size>', 'with --embedded: memory for the entries (default: 1gb)')
    .option('--lazy', 'start even if the cluster cannot be reached')
    .option('--http <host:port>', 'serve /metrics, /healthz and /readyz there')
    .option('--cert <file>', 'certificate with which Redis clients get TLS')
    .option('--key <file>', 'key of that certificate')
    .option('--insecure', 'listen beyond this machine without TLS or passwords')
    .action(run)
}

async function run(flags: Flags): Promise<void> {
  optimizeSooner()
  limitHeapGrowth()
  const meant = flags.embedded ? undefined : await expectedClusterOf(flags)
  const proxy = await startCheckedProxy(await optionsOf(flags), (name) =>
    requireExpectedCluster(meant, name),
  ).catch((error: unknown) => {
    if (!(error instanceof CacheError) || error.code !== 'UNAVAILABLE') throw error
    throw new CacheError(
      error.code,
      `${error.message}. Start the cluster, or pass --lazy to wait for it, or --embedded to run without one`,
    )
  })
  const stopped = new Promise((resolve) => {
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, resolve)
  })
  console.log(
    flags.output === 'json'
      ? JSON.stringify({ url: proxy.url })
      : `ready: Redis clients can connect to ${proxy.url}`,
  )
  await stopped
  await proxy.close()
}

async function optionsOf(flags: Flags): Promise<ProxyOptions> {
  const { listen, timeout, lazy = false, insecure = false, http, memory, cert, key } = flags
  if ((cert === undefined) !== (key === undefined)) throw invalidArgument('give both --cert and --key')
  if (memory !== undefined && !flags.embedded)
    throw invalidArgument(
      '--memory is for --embedded: the nodes of a cluster have their limits in cluster.yaml',
    )
  const databases = (flags.database ?? []).map((text) => {
    const pair = text.split('=')
    if (pair.length !== 2)
      throw invalidArgument(
        `--database is ${JSON.stringify(text)}; give a number and a region, such as 0=sessions`,
      )
    return pair
  })
  return {
    ...(flags.embedded
      ? { embedded: memory === undefined ? true : { memory } }
      : { nodes: await addressesOf(flags), tls: (await tlsOf(flags.config))?.sources ?? false }),
    listen,
    timeout,
    connectTimeout: timeout,
    lazy,
    insecure,
    databases: Object.fromEntries(databases),
    ...(http !== undefined && { http }),
    ...(cert !== undefined && key !== undefined && { listenTls: { cert, key } }),
  }
}
