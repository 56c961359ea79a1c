/** One redis-server with two replicas and without persistence: three copies, as ringcache has. */

import { Redis } from 'ioredis'
import type { Servers } from '../peers/peer.ts'
import { accepts, requireFreePorts, ServerProcess } from '../peers/servers/process.ts'

const REPLICAS = 2

/** Uses three ports from `port`. The first is that of the master. */
export async function startReplicatedRedis(
  port: number,
): Promise<Pick<Servers, 'addresses' | 'pids' | 'stop'>> {
  const ports = Array.from({ length: 1 + REPLICAS }, (_, at) => port + at)
  await requireFreePorts(ports)
  const processes: ServerProcess[] = []
  const stop = async (): Promise<void> => {
    await Promise.all(processes.map((server) => server.stop()))
  }
  const master = new Redis({ host: '127.0.0.1', port, lazyConnect: true })
  try {
    for (const own of ports) {
      const server = new ServerProcess('redis-server', () => [
        ...['--port', String(own), '--bind', '127.0.0.1', '--save', '', '--repl-diskless-sync-delay', '0'],
        ...(own === port ? [] : ['--replicaof', '127.0.0.1', String(port)]),
      ])
      processes.push(server)
      await server.waitFor('listening (scripts/install-services.sh redis installs it)', () => accepts(own))
    }
    await master.set('ready', '')
    await processes[0]?.waitFor('replicating', async () => (await master.wait(REPLICAS, 100)) === REPLICAS)
  } catch (error) {
    await stop()
    throw error
  } finally {
    master.disconnect()
  }
  return { addresses: [`127.0.0.1:${port}`], pids: processes.map((server) => server.pid), stop }
}
