/** One redis-server with replicas and without persistence. By default there are three copies, as ringcache has. */

import { Redis } from 'ioredis'
import type { ProxyNetwork } from '../../../scripts/harness/network/proxy-network.ts'
import { accepts } from '../../../scripts/harness/processes.ts'
import type { Servers } from '../peer.ts'
import { requireFreePorts, ServerProcess } from './process.ts'

export interface RedisSettings {
  /** Default 3. */
  readonly copies?: number
  /** Further arguments of each server. */
  readonly args?: readonly string[]
  /** A network with the same first port and no nodes yet. The replicas reach the master through it. */
  readonly network?: ProxyNetwork | undefined
}

const MASTER = 'master'

/** Uses a port for each copy, from `port`. The first is that of the master. */
export async function startReplicatedRedis(
  port: number,
  { copies = 3, args = [], network }: RedisSettings = {},
): Promise<Pick<Servers, 'addresses' | 'pids' | 'stop'> & AsyncDisposable> {
  const ports = Array.from({ length: copies }, (_, at) => port + at)
  await requireFreePorts(ports)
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
        role.push('--replicaof', '127.0.0.1', String(network?.portOfProxy(`replica${at}`, MASTER) ?? port))
      }
      const server = new ServerProcess('redis-server', () => [
        ...['--port', String(own), '--bind', '127.0.0.1', '--save', '', '--repl-diskless-sync-delay', '0'],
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
  return { addresses: [`127.0.0.1:${port}`], pids, stop, [Symbol.asyncDispose]: stop }
}
