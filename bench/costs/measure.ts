/** Runs one scenario on a test cluster of its own, and counts what its work costs. */

import type { Cache } from '../../src/index.ts'
import type { TestCluster, TestNode } from '../../src/testing/index.ts'
import type { CountedBuild, FunctionCalls } from './function-calls.ts'
import { anyKey, ENTRIES, keysOf, type Scenario, VALUE, type World, write } from './scenario.ts'
import type { Counts } from './table.ts'

export interface Measurement {
  readonly counts: Counts
  readonly calls: { readonly client: FunctionCalls; readonly nodes: FunctionCalls }
}

const MIB = 1024 * 1024
const REGION = 'measured'
const MANY_CLIENTS = 16
const FULL_NODE = { memoryLimitBytes: 32 * MIB, backlogBytes: 8 * MIB }
const FILLER = new Uint8Array(30_000)
const FILLERS = keysOf('filler', 1000)
/** These entries are written first and read last, so that only the order of eviction keeps them on full nodes. */
const POPULAR = FILLERS.slice(0, 50)
const LIGHT_TRAFFIC_MS = 50
const POLL_MS = 10
/** The counting goes on for this long after the work, for what nodes and clients do later in batches. */
const AFTERMATH_MS = 200
const LIMIT_MS = 120_000

export async function measure(build: CountedBuild, scenario: Scenario): Promise<Measurement> {
  const tally = { frames: 0, networkBytes: 0, diskBytes: 0, loads: 0 }
  const snapshots = { count: 0 }
  const cluster = createCluster(build, scenario, () => snapshots.count++)
  try {
    for (const node of cluster.nodes) countWrites(node, (bytes) => (tally.diskBytes += bytes))
    await cluster.start()
    const connect = (host: string): Promise<Cache> =>
      cluster.connect({ region: REGION, timeout: '30s', compression: false, ...scenario.client }, host)
    const clients: Cache[] = []
    for (const host of keysOf('app', scenario.hasManyClients ? MANY_CLIENTS : 1))
      clients.push(await connect(host))
    const observer = await cluster.connect({ region: REGION, timeout: '30s', compression: false }, 'observer')
    const world = worldOf(build, cluster, clients, snapshots, () => tally.loads++)
    await cluster.run(fill(observer, scenario, world), LIMIT_MS)
    if (scenario.prepare) await cluster.run(scenario.prepare(world), LIMIT_MS)
    await cluster.time.advance(AFTERMATH_MS)

    cluster.network.onDelivery = (_from, _to, body) => {
      tally.frames++
      tally.networkBytes += body.length
    }
    Object.assign(tally, { diskBytes: 0, loads: 0 })
    await build.takeCalls()
    const startMs = cluster.time.monotonicMs()
    const stopReading = scenario.hasLightTraffic ? readLightly(observer, cluster) : undefined
    await cluster.run(scenario.run(world), LIMIT_MS)
    const virtualMs = cluster.time.monotonicMs() - startMs
    stopReading?.()
    await cluster.time.advance(AFTERMATH_MS)
    const calls = await build.takeCalls()

    const counts = {
      clientCalls: sum(calls.client),
      nodeCalls: sum(calls.nodes),
      ...tally,
      virtualMs: Math.round(10 * virtualMs) / 10,
      ...(await cluster.run(remainsOf(observer), LIMIT_MS)),
    }
    return { counts, calls }
  } finally {
    cluster.close()
  }
}

function createCluster({ testing }: CountedBuild, scenario: Scenario, onSnapshot: () => void): TestCluster {
  const log = {
    debug() {},
    info: (message: string) => void (message === 'snapshot' && onSnapshot()),
    warn() {},
    error() {},
    child: () => log,
  }
  return new testing.TestCluster({
    log,
    network: { latencyMinMs: 0.1, latencyMaxMs: 0.1, slowShare: 0 },
    node: { partitionCount: 24, ...(scenario.isFull && FULL_NODE), ...scenario.node },
    regions: [{ name: REGION, ...scenario.region }],
  })
}

/** Reports the bytes that each process of the node writes to its disks. */
function countWrites({ disk, snapshotDisk }: TestNode, onWrite: (bytes: number) => void): void {
  for (const one of snapshotDisk === undefined ? [disk] : [disk, snapshotDisk]) {
    const open = one.open.bind(one)
    one.open = () => {
      const store = open()
      return {
        ...store,
        write(changes, options) {
          for (const { key, value } of changes) onWrite(key.length + (value?.length ?? 0))
          return store.write(changes, options)
        },
      }
    }
  }
}

function worldOf(
  { testing }: CountedBuild,
  cluster: TestCluster,
  clients: readonly Cache[],
  snapshots: { readonly count: number },
  onLoad: () => void,
): World {
  const wait = (ms: number): Promise<void> => new Promise((resolve) => cluster.time.after(ms, resolve))
  const until = async (condition: () => boolean): Promise<void> => {
    while (!condition()) await wait(POLL_MS)
  }
  return {
    testing,
    cluster,
    cache: clients[0] as Cache,
    clients,
    wait,
    until,
    load() {
      onLoad()
      return VALUE
    },
    nextSnapshots() {
      const wanted = snapshots.count + cluster.nodes.length
      return until(() => snapshots.count >= wanted)
    },
  }
}

/** Writes the entries of the scenario, after it has filled the nodes if they are to be full. */
async function fill(cache: Cache, { isFull, entries = ENTRIES }: Scenario, { wait }: World): Promise<void> {
  const others = cache.region('default')
  const readPopular = (): Promise<unknown> => wait(100).then(() => others.mget(POPULAR))
  for (let at = 0; isFull && at < FILLERS.length; at += 100) {
    await write(others, FILLERS.slice(at, at + 100), {}, FILLER)
    await readPopular()
  }
  if (isFull && (await others.stats()).evictions === 0) throw new Error('the nodes are not full')
  await write(cache, keysOf('key', entries))
  await readPopular()
}

function readLightly(cache: Cache, { time }: TestCluster): () => void {
  let isStopped = false
  const read = (number: number): void => {
    if (isStopped) return
    // All nodes get reads. A read may fail while they restart.
    cache.mget([anyKey(3 * number), anyKey(3 * number + 1), anyKey(3 * number + 2)]).catch(() => {})
    time.after(LIGHT_TRAFFIC_MS, () => read(number + 1))
  }
  read(0)
  return () => {
    isStopped = true
  }
}

async function remainsOf(cache: Cache): Promise<Pick<Counts, 'entries' | 'hits'>> {
  const others = cache.region('default')
  const entries = (await cache.stats()).entries + (await others.stats()).entries
  return { entries, hits: (await others.mget(POPULAR)).filter((value) => value !== undefined).length }
}

function sum(calls: FunctionCalls): number {
  return Object.values(calls).reduce((total, count) => total + count, 0)
}
