/**
 * Tests that a write has the same result and leaves the same entry on every path: alone, in a batch, in an atomic group
 * of one, and through unary gRPC. The same random writes go to one key for each path.
 */

import { afterAll, beforeAll, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'
import { type NodeCluster, startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { callMethod } from '../../support/generators/wrong-arguments.ts'
import { type Reply, Stub } from '../../support/protocol/grpc-stub.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const HOUR_MS = 3_600_000
const STEPS = 250
const SEED = Number(process.env['WRITE_PATHS_SEED'] ?? 1)
const REGIONS = { plain: {}, timed: { ttl: '2h' }, small: { size: '96kb' }, capped: { maxEntryBytes: '4kb' } }

/** A method, and its arguments after the key. */
type Call = readonly [method: string, ...args: Reply[]]
type Path = (cache: Cache, key: string, call: Call, region: string) => Promise<unknown>

let cluster: NodeCluster
let root: Cache
let stub: Stub

beforeAll(async () => {
  cluster = await startNodeCluster(26_985, 3, { regions: REGIONS })
  root = await connect({ ...PATIENT, nodes: cluster.addresses, compression: false })
  stub = new Stub(cluster.addresses[0] as string)
})
afterAll(async () => {
  stub?.close()
  await root?.close()
  await cluster?.close()
})

const alone: Path = async (cache, key, [method, ...args]) => callMethod(cache, method, [key, ...args])

/** A path that lacks a method or an option makes the call alone, so that its key keeps up with the others. */
const PATHS: Record<string, Path> = {
  async batch(cache, key, [method, ...args]) {
    const [result] = await Object(callMethod(cache.batch(), method, [key, ...args])).execute()
    if (!result.ok) throw result.error
    return result.value
  },
  async group(cache, key, call, region) {
    const [method, ...args] = call
    if (!(method in cache.atomic())) return alone(cache, key, call, region)
    return (await Object(callMethod(cache.atomic(), method, [key, ...args])).execute()).results[0]
  },
  async gRPC(cache, key, call, region) {
    const [method, first, second] = call
    const send = (name: string, request: object = {}): Promise<Reply> =>
      stub.call(name, { region, key, ...request }).catch((error) => {
        throw Object.assign(error, { code: error.metadata.get('ringcache-code')[0] })
      })
    const ttlMs = second?.ttl
    if (ttlMs === 'never') return alone(cache, key, call, region)
    if (method === 'set') return send('Set', { value: { data: first }, ttlMs, tags: second.tags })
    if (method === 'delete') return (await send('Delete')).deleted
    if (method === 'expire') return (await send('Expire', { ttlMs: first })).found
    if (method === 'touch') return (await send('Touch')).found
    if (method === 'increment')
      return (await send('Increment', { by: first, initial: second.initial, ttlMs })).value
    if (method !== 'getAndDelete') return alone(cache, key, call, region)
    const { value } = await send('GetAndDelete')
    return value?.encoding === 'COUNTER' ? value.data.readDoubleLE() : value?.data
  },
}

function callsOf(random: SeededRandom): () => Call {
  const pick = <T>(items: readonly T[]): T => items[integerBetween(random, 0, items.length - 1)] as T
  const ttl = (): object => pick([{}, {}, { ttl: HOUR_MS }, { ttl: 4 * HOUR_MS }, { ttl: 'never' }])
  const draws: (() => Call)[] = [
    () => [
      'set',
      Buffer.alloc(pick([0, 8, 6000, 50_000]), pick([1, 2])),
      { ...ttl(), ...pick([{}, { tags: ['t'] }]) },
    ],
    () => ['delete'],
    () => ['getAndDelete'],
    () => ['getAndTouch', ttl()],
    () => ['expire', pick([HOUR_MS, 3 * HOUR_MS])],
    () => ['touch'],
    () => ['increment', pick([1, -3, 0, 0.5, 2 ** 53]), { ...ttl(), ...pick([{}, { initial: 5 }]) }],
    () => [
      'count',
      pick([1, -3, 0]),
      { ...ttl(), ...pick([{}, { min: 0 }, { when: 'present' }, { restartTtl: true }]) },
    ],
  ]
  return () => pick(draws)()
}

/** Rounds times to hours and shortens bytes, so that equal outcomes give equal text. */
function comparable(outcome: unknown): string {
  return JSON.stringify(outcome, function (this: Reply, name, value) {
    if (name === 'ttlRemaining') return Math.round(value / HOUR_MS)
    const original = this[name]
    return original instanceof Uint8Array ? `${original.length} bytes of ${original[0]}` : value
  })
}

it.for(Object.keys(REGIONS))(
  'every path gives the same results and entries in a %s region',
  async (region) => {
    const random = new SeededRandom(SEED)
    const nextCall = callsOf(random)
    const cache = root.region(region)
    const names = ['alone', ...Object.keys(PATHS)]
    const observe = async (name: string, call: Call): Promise<string> => {
      const key = `{k}${name}`
      const result = await (PATHS[name] ?? alone)(cache, key, call, region).then(
        (value) => (call[0] === 'set' ? 'stored' : value),
        ({ code }) => code,
      )
      const { value, tags, ttlRemaining } = (await cache.getEntry(key, { allowStale: true })) ?? {}
      return comparable({ result, value, tags, ttlRemaining, isFresh: await cache.has(key) })
    }
    for (let step = 0; step < STEPS; step++) {
      const event = integerBetween(random, 0, 9)
      const options = { ttl: HOUR_MS, grace: 2 * HOUR_MS, tags: ['t'] }
      if (event === 0)
        await cache.mset(
          names.map((name) => [`{k}${name}`, Buffer.alloc(1)] as const),
          options,
        )
      if (event < 2) await cache.invalidateTags('t', { mode: step % 2 === 0 ? 'stale' : 'delete' })
      const call = nextCall()
      // The four keys share one node's part of the small region, so only one of them can hold a medium value.
      if (region === 'small' && call[1]?.length === 6000) continue
      const [expected, ...others] = await Promise.all(names.map((name) => observe(name, call)))
      expect(others, `step ${step}: ${comparable(call)}`).toEqual(others.map(() => expected))
    }
  },
)
