/**
 * Connects a client to real nodes that run on virtual time, for feature tests. The network has no latency, so times are
 * exact.
 */

import { afterAll, beforeAll, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { createTestCluster, type TestCluster, type TestClusterOptions } from '../../../src/testing/index.ts'
import type { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { rejectionOf } from './failures.ts'

const DEFAULTS: TestClusterOptions = {
  regions: [{}, { name: 'sessions' }],
  network: { latencyMinMs: 0, latencyMaxMs: 0 },
}

export interface ClientOnCluster {
  readonly cluster: TestCluster
  readonly time: VirtualTime
  /** The client under test, which runs on the host `app`. */
  readonly cache: Cache
  /** The id of the receiving node for each request frame that `cache` has sent and the network has delivered. */
  readonly requests: string[]
  /** Runs virtual time until the promise settles. */
  run<T>(promise: Promise<T>): Promise<T>
  /** Runs virtual time until the promise rejects, and returns the error. */
  failure(promise: Promise<unknown>): Promise<unknown>
  /** Connects another client, on the host `other`. */
  connect(options?: ConnectOptions): Promise<Cache>
}

/**
 * Starts one cluster for all tests of a file, and returns the function with which a test connects to it. After each
 * test the network is healed and the regions are cleared.
 */
export function shareCluster(
  options: TestClusterOptions = {},
): (options?: ConnectOptions) => Promise<ClientOnCluster> {
  let cluster: TestCluster
  beforeAll(async () => {
    cluster = await createTestCluster({ ...DEFAULTS, ...options })
  })
  afterAll(() => cluster.close())
  return (connectOptions = {}) => {
    onTestFinished(async () => {
      cluster.network.healAll()
      const cleaner = await cluster.connect({}, 'cleaner')
      for (const { name = 'default' } of options.regions ?? DEFAULTS.regions ?? [])
        await cluster.run(cleaner.region(name).clear())
      await cluster.run(cleaner.close())
    })
    return openClient(cluster, connectOptions)
  }
}

/** Starts a cluster for one test, which may kill its nodes or read its statistics. */
export async function openOwnCluster(
  connectOptions: ConnectOptions = {},
  options: TestClusterOptions = {},
): Promise<ClientOnCluster> {
  const cluster = await createTestCluster({ ...DEFAULTS, ...options })
  onTestFinished(() => cluster.close())
  return openClient(cluster, connectOptions)
}

async function openClient(cluster: TestCluster, options: ConnectOptions): Promise<ClientOnCluster> {
  const connectFrom = async (host: string, given: ConnectOptions = {}): Promise<Cache> => {
    const cache = await cluster.connect(given, host)
    onTestFinished(() => cluster.run(cache.close()))
    return cache
  }
  const cache = await connectFrom('app', options)
  // Lets the client finish its handshakes with all nodes.
  await cluster.time.advance(0)
  const requests: string[] = []
  cluster.network.onDelivery = (from, to, body) => {
    if (from === 'app' && body[0] === FrameType.request) requests.push(to)
  }
  return {
    cluster,
    time: cluster.time,
    cache,
    requests,
    run: (promise) => cluster.run(promise),
    failure: (promise) => cluster.run(rejectionOf(promise)),
    connect: (given) => connectFrom('other', given),
  }
}
