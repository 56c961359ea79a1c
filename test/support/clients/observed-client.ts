/**
 * Connects a client to a test cluster. The client publishes its calls on the diagnostics channels, as a client created
 * by `connect` does.
 */

import { onTestFinished } from 'vitest'
import { channelObserver } from '../../../src/adapters/system/diagnostics-channels.ts'
import type { StoredCache } from '../../../src/client/cache.ts'
import { openClient } from '../../../src/client/cache-client.ts'
import { type ConnectOptions, resolveSettings } from '../../../src/client/options/client-options.ts'
import type { TestCluster } from '../../../src/testing/index.ts'

export async function openObserved(cluster: TestCluster, options: ConnectOptions = {}): Promise<StoredCache> {
  const host = cluster.clientHost('app')
  const dialer = cluster.network.dialer(host)
  const ports = {
    clock: host,
    scheduler: host,
    random: cluster.random,
    dialer,
    callObserver: channelObserver,
  }
  const nodes = cluster.nodes.map(({ address }) => address)
  const cache = await cluster.run(openClient(ports, resolveSettings({ nodes, ...options })))
  onTestFinished(() => cluster.run(cache.close()))
  // Lets the client finish its handshakes with all nodes.
  await cluster.time.advance(20)
  return cache
}
