/**
 * `npm run bench -- proxy` measures the cost of the extra hop through `ringcache proxy`. redis-benchmark drives the
 * proxy and a single Redis. For comparison, ringcache's own client keeps the same number of calls in flight on the same
 * cluster, once with a single client and once with a client per connection. The variants run alternately, so that other
 * load on the machine affects them equally.
 */

import { execFile } from 'node:child_process'
import { resolve } from 'node:path'
import { parseArgs, promisify } from 'node:util'
import type { Cache } from '../src/index.ts'
import { findProgram } from '../test/harness/databases/server-process.ts'
import { connectOf } from '../test/harness/dist.ts'
import { mainOf } from '../test/harness/launch.ts'
import { launchScript, Recorded, THIS_BUILD } from '../test/harness/processes.ts'
import { median } from '../test/harness/statistics.ts'
import { table } from '../test/harness/table.ts'
import { startRingcache } from './peers/servers/ringcache.ts'

const HELP = `npm run bench -- proxy [options]

  --millis N     about how long each turn takes (700)
  --rounds N     (3)
  --build DIR    also measure the proxy and nodes of another checkout, built
  --port-base N  first of the loopback ports used (8400)

Needs redis-server and redis-benchmark: scripts/install-services.sh redis
`
const CONNECTIONS = 50
const KEYS = 10_000
const VALUE = 'x'.repeat(200)
const LIMITER =
  "local n = redis.call('incr', KEYS[1]) if n == 1 then redis.call('expire', KEYS[1], 60) end return n"

interface Workload {
  /**
   * The Redis command and its arguments. redis-benchmark replaces `__rand_int__` by a random number of twelve digits.
   */
  readonly words: readonly string[]
  /** The combinations to measure, each as the number of connections and the pipeline length. */
  readonly shapes: readonly (readonly [number, number])[]
  own(cache: Cache, id: string): Promise<unknown>
}

const SHAPES = [
  [CONNECTIONS, 16],
  [CONNECTIONS, 1],
  [1, 16],
  [1, 1],
] as const
const WORKLOADS: readonly Workload[] = [
  {
    words: ['SET', 'k:__rand_int__', VALUE],
    shapes: SHAPES,
    own: (cache, id) => cache.set(`k:${id}`, VALUE),
  },
  { words: ['GET', 'k:__rand_int__'], shapes: SHAPES, own: (cache, id) => cache.get(`k:${id}`) },
  {
    words: ['INCR', 'n:__rand_int__'],
    shapes: [[CONNECTIONS, 1]],
    own: (cache, id) => cache.increment(`n:${id}`),
  },
  {
    words: ['EVAL', LIMITER, '1', 'r:__rand_int__'],
    shapes: [[CONNECTIONS, 1]],
    own: (cache, id) => cache.increment(`r:${id}`, 1, { ttl: '60s' }),
  },
]

/** Makes the given number of calls, and returns the calls per second. */
type Contender = (calls: number) => Promise<number>

/**
 * Runs the benchmark and returns the exit code: 0 on success, or 2 for invalid arguments or if Redis is not installed.
 */
export async function run(args: readonly string[]): Promise<number> {
  const text = { type: 'string' } as const
  const { values } = parseArgs({
    args: [...args],
    options: { millis: text, rounds: text, build: text, 'port-base': text, help: { type: 'boolean' } },
  })
  const [turnMs, rounds, firstPort] = [
    Number(values.millis ?? 700),
    Number(values.rounds ?? 3),
    Number(values['port-base'] ?? 8400),
  ]
  if (values.help || !findProgram('redis-benchmark') || ![turnMs, rounds, firstPort].every((n) => n >= 1)) {
    console.error(HELP)
    return values.help ? 0 : 2
  }
  const redisPort = firstPort + 11
  await using proxy = await startProxiedCluster(firstPort, THIS_BUILD)
  await using other =
    values.build === undefined ? undefined : await startProxiedCluster(firstPort + 20, resolve(values.build))
  const redis = new Recorded('redis-server', [
    '--bind',
    '127.0.0.1',
    '--port',
    String(redisPort),
    '--save',
    '',
  ])
  const clients: Cache[] = []
  const peers = ['1 client', 'N clients', 'Redis', ...(other === undefined ? [] : ['--build'])]
  const titles = [...['proxy', ...peers].map((name) => `${name}/s`), ...peers.map((name) => `of ${name}`)]
  const rows = [['command', 'connections', 'pipeline', ...titles]]
  try {
    await Promise.all([proxy.ready(), other?.ready(), redis.printed(/Ready to accept/)])
    const connect = await connectOf(THIS_BUILD)
    while (clients.length < CONNECTIONS)
      clients.push(await connect({ nodes: proxy.nodes, region: 'redis-0', timeout: '10s' }))
    const cells = WORKLOADS.flatMap((workload) => workload.shapes.map((shape) => ({ ...workload, shape })))
    for (const [i, { words, own, shape }] of cells.entries()) {
      console.error(
        `${i + 1} of ${cells.length}, about ${Math.ceil(((cells.length - i) * (rounds + 3) * (peers.length + 1) * turnMs) / 1000)} s left`,
      )
      const contenders = [
        overRedisProtocol(proxy.port, words, shape),
        ownClients(clients.slice(0, 1), own, shape[0] * shape[1]),
        ownClients(clients.slice(0, shape[0]), own, shape[1]),
        overRedisProtocol(redisPort, words, shape),
        ...(other === undefined ? [] : [overRedisProtocol(other.port, words, shape)]),
      ]
      const [ours = 0, ...others] = await inTurns(contenders, rounds, turnMs)
      rows.push(
        [
          words[0],
          ...shape,
          ...[ours, ...others].map(Math.round),
          ...others.map((rate) => (ours / rate).toFixed(2)),
        ].map(String),
      )
    }
  } finally {
    await Promise.all([redis.end('SIGKILL'), ...clients.map((client) => client.close())])
  }
  console.log(table(rows).join('\n'))
  return 0
}

interface ProxiedCluster extends AsyncDisposable {
  readonly port: number
  readonly nodes: readonly string[]
  ready(): Promise<unknown>
}

async function startProxiedCluster(firstPort: number, build: string): Promise<ProxiedCluster> {
  const port = firstPort + 10
  const { addresses, stop } = await startRingcache(firstPort, {}, build)
  const proxy = launchScript([
    mainOf(build),
    'proxy',
    '--address',
    addresses.join(),
    '--listen',
    `127.0.0.1:${port}`,
  ])
  return {
    port,
    nodes: addresses,
    ready: () => proxy.printed(/ready/),
    async [Symbol.asyncDispose]() {
      await proxy.end('SIGTERM')
      await stop()
      if (proxy.output.includes('WARNING')) console.error(proxy.output)
    },
  }
}

/**
 * Runs the contenders alternately, and returns each contender's median rate. Three extra rounds come first, to warm up
 * and to find the number of calls that takes about `turnMs`.
 */
async function inTurns(contenders: readonly Contender[], rounds: number, turnMs: number): Promise<number[]> {
  const rates = contenders.map((): number[] => [])
  for (let round = -3; round < rounds; round++)
    for (const [i, contender] of contenders.entries())
      rates[i]?.push(await contender(Math.ceil(((rates[i].at(-1) ?? 5000) * turnMs) / 1000)))
  return rates.map((all) => median(all.slice(-rounds)))
}

/**
 * Returns a function that measures the server at `port` with redis-benchmark. The measurement fails at the first error
 * reply.
 */
function overRedisProtocol(
  port: number,
  words: readonly string[],
  [connections, pipeline]: readonly [number, number],
): Contender {
  return async (calls) => {
    // Round up to whole pipelines, because redis-benchmark can abort if the last pipeline is not full.
    const count = pipeline * Math.max(Math.ceil(calls / pipeline), 5 * connections)
    const flags = `-h 127.0.0.1 -p ${port} -c ${connections} -P ${pipeline} -n ${count} -r ${KEYS} -q`
    const { stdout } = await promisify(execFile)('redis-benchmark', [...flags.split(' '), ...words])
    return Number(/([\d.]+) requests per second/.exec(stdout)?.[1])
  }
}

/**
 * Returns a function that measures the call rate of ringcache's own clients, without the proxy.
 * @param inFlight the number of concurrent calls per client
 */
function ownClients(clients: readonly Cache[], call: Workload['own'], inFlight: number): Contender {
  const ids = Array.from({ length: KEYS }, (_, i) => String(i).padStart(12, '0'))
  return async (calls) => {
    const startMs = performance.now()
    let left = calls
    const work = async (client: Cache): Promise<void> => {
      while (left-- > 0) await call(client, ids[Math.floor(Math.random() * KEYS)] ?? '')
    }
    await Promise.all(clients.flatMap((client) => Array.from({ length: inFlight }, () => work(client))))
    return (1000 * calls) / (performance.now() - startMs)
  }
}
