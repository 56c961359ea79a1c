/**
 * Starts a Redis master with replicas and without persistence. By default there are three copies of the data, as in
 * ringcache.
 */

import { join } from 'node:path'
import { Redis } from 'ioredis6'
import type { ProxyNetwork } from '../../../test/harness/network/proxy-network.ts'
import { accepts } from '../../../test/harness/processes.ts'
import type { Servers } from '../peer.ts'
import { requireFreePorts, ServerProcess } from './process.ts'

export interface RedisSettings {
  /** The number of servers, including the master. The default is 3. */
  readonly copies?: number
  /** Additional command-line arguments for each redis-server. */
  readonly args?: readonly string[]
  /**
   * A certificate folder created by security/certificates.ts. If it is set, clients and replicas use TLS, on one
   * additional port per server.
   */
  readonly certificates?: string | undefined
  /**
   * A network of TCP proxies through which the replicas reach the master. No process may have been added to the network
   * yet, and its port range must begin with the master's port.
   */
  readonly network?: ProxyNetwork | undefined
}

const MASTER = 'master'

/** Starts the master on `port`, and the replicas on the following ports. */
export async function startReplicatedRedis(
  port: number,
  { copies = 3, args = [], network, certificates }: RedisSettings = {},
): Promise<Pick<Servers, 'addresses' | 'pids' | 'stop'> & AsyncDisposable> {
  const ports = Array.from({ length: copies }, (_, at) => port + at)
  await requireFreePorts(ports)
  const offset = certificates === undefined ? 0 : copies
  await network?.addNode(MASTER)
  network?.nodeIsUp(MASTER, true)
  const processes: ServerProcess[] = []
  const stop = async (): Promise<void> => {
    await Promise.all(processes.map((server) => server.stop()))
  }
  const master = new Redis({ host: '127.0.0.1', port, lazyConnect: true })
  try {
    for (const [at, own] of ports.entries()) {
      const role: string[] = []
      if (at > 0) {
        await network?.addClient(`replica${at}`)
        role.push(
          '--replicaof',
          '127.0.0.1',
          String(network?.portOfProxy(`replica${at}`, MASTER) ?? port + offset),
        )
      }
      const server = new ServerProcess('redis-server', () => [
        ...['--port', String(own), '--bind', '127.0.0.1', '--save', '', '--repl-diskless-sync-delay', '0'],
        ...(certificates === undefined ? [] : tlsArguments(own + offset, certificates)),
        ...role,
        ...args,
      ])
      processes.push(server)
      await server.waitFor('listening (scripts/install-services.sh redis installs it)', () => accepts(own))
    }
    await master.set('ready', '')
    await processes[0]?.waitFor(
      'replicating',
      async () => (await master.wait(copies - 1, 100)) === copies - 1,
    )
  } catch (error) {
    await stop()
    throw error
  } finally {
    master.disconnect()
  }
  const pids = processes.map((server) => server.pid)
  return { addresses: [`127.0.0.1:${port + offset}`], pids, stop, [Symbol.asyncDispose]: stop }
}

function tlsArguments(port: number, folder: string): string[] {
  return [
    ...['--tls-port', String(port), '--tls-replication', 'yes', '--tls-auth-clients', 'no'],
    ...['--tls-cert-file', join(folder, 'node1.crt'), '--tls-key-file', join(folder, 'node1.key')],
    ...['--tls-ca-cert-file', join(folder, 'ca.crt')],
  ]
}
