/**
 * Tests that a closed client does not keep its process alive. Each feature is begun with application code that never
 * settles, on a healthy or a cut network, and the client is closed at various moments.
 */

import { expect, it, onTestFinished, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { Warmer } from '../../../src/warming/index.ts'
import { sized } from '../../support/runner/test-size.ts'

/** Never settles, and records the signal that it gets. */
type Hang = (context?: { readonly signal?: AbortSignal }) => Promise<never>

interface Feature {
  readonly options?: ConnectOptions
  begin(cache: Cache, hang: Hang): Promise<unknown>
}

const LONG = '25s'
/** The pauses between two steps of a call end by themselves within this time. */
const PAUSE_MS_MAX = 1000
const never = (): Promise<never> => new Promise(() => {})
const all = (...calls: Promise<unknown>[]): Promise<unknown> => Promise.allSettled(calls)
const stored = (cache: Cache, region: string, hang: Hang) =>
  cache.region(region, {
    store: { load: (_, signal) => hang({ signal }), write: never },
    storeTimeout: LONG,
    flushInterval: '1s',
  })

async function consume(source: Promise<AsyncIterable<unknown>>): Promise<void> {
  for await (const _ of await source);
}

const FEATURES: Record<string, Feature> = {
  'reads and writes': {
    begin: (cache) =>
      all(cache.set('k', 1), cache.get('k'), cache.atomic().increment('n').execute(), cache.keys()),
  },
  'large values': { begin: (cache) => all(cache.set('k', new Uint8Array(300_000)), cache.get('k')) },
  'a long list': {
    begin: (cache) => cache.mset(Array.from({ length: 3000 }, (_, at) => [`k${at}`, at] as const)),
  },
  invalidations: {
    begin: (cache) =>
      all(
        cache.set('k', 1, { tags: 't' }),
        cache.invalidateTags('t'),
        cache.invalidate('pattern', '*'),
        cache.clear(),
      ),
  },
  loaders: { begin: (cache, hang) => all(cache.getOrSet('k', hang), cache.getOrSet('k', hang)) },
  'loaders with time limits': {
    begin: (cache, hang) =>
      all(
        ...[1, 2].map(() => cache.getOrSet('k', hang, { hardTimeout: LONG })),
        cache.getOrSetMany(['a', 'b'], (_, context) => hang(context), { hardTimeout: LONG }),
      ),
  },
  refreshes: {
    async begin(cache, hang) {
      await cache.mset({ fresh: 1, stale: 1 }, { ttl: '1m', grace: '1h' })
      await cache.delete('stale', { mode: 'stale' })
      await cache.getOrSet('fresh', hang, { refreshAhead: 1, hardTimeout: LONG })
      await cache.getOrSet('stale', hang, { grace: '1h', softTimeout: LONG })
    },
  },
  locks: {
    begin: (cache) =>
      all(
        cache.lock('l', { ttl: '30s' }),
        cache.lock('l', { waitTimeout: LONG }),
        cache.withLock('m', never, { ttl: '30s' }),
      ),
  },
  messages: {
    begin: (cache) =>
      all(
        consume(cache.subscribe('a')),
        cache.subscribe('b', never),
        cache.publish('b', 1),
        cache.publish('b', 2),
      ),
  },
  watches: { begin: (cache) => all(consume(cache.watch({ pattern: '*' })), cache.set('k', 1)) },
  'near caches': {
    options: { nearCache: true },
    begin: (cache) => all(cache.get('k'), cache.region('coherent').get('k')),
  },
  'a token function': { options: { auth: { token: async () => 'token' } }, begin: (cache) => cache.get('k') },
  encryption: {
    options: { encryption: { keys: [{ id: 'one', key: Buffer.alloc(32, 1) }] } },
    begin: (cache) => all(cache.set('k', 1), cache.reencrypt({ rate: 1 })),
  },
  'a write-through store': {
    begin(cache, hang) {
      const users = stored(cache, 'through', hang)
      return all(users.get('a'), users.set('b', 1), users.set('b', 2))
    },
  },
  'a write-behind store': {
    begin(cache, hang) {
      const users = stored(cache, 'behind', hang)
      return all(users.get('a'), users.set('b', 1))
    },
  },
  warming: {
    async begin(cache, hang) {
      await using warmer = new Warmer(cache)
      await warmer.warm(['a', 'b'], { load: (_, context) => hang(context) })
    },
  },
}

/** Returns the live timers of the host that keep a process alive, each as the stack that has started it. */
function trackTimers(host: SimulatedHost): ReadonlyMap<object, Error> {
  const holding = new Map<object, Error>()
  const after = host.after.bind(host)
  host.after = (delayMs, task) => {
    const timer = after(delayMs, () => {
      holding.delete(timer)
      task()
    })
    holding.set(timer, new Error(`a timer of ${delayMs} ms`))
    const unref = (): void => void holding.delete(timer)
    return {
      unref,
      cancel() {
        unref()
        timer.cancel()
      },
    }
  }
  return holding
}

const cases = Object.keys(FEATURES).flatMap((name) =>
  [false, true].flatMap((isCut) =>
    sized([300], [0, 1, 3, 300, 1500, 6000]).map((afterMs) => ({ name, isCut, afterMs })),
  ),
)

it.for(cases)(
  'no timer or connection outlives a client with $name (cut: $isCut, after $afterMs ms)',
  async (one) => {
    const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
    onTestFinished(() => warn.mockRestore())
    const { options, begin } = FEATURES[one.name] as Feature
    const regions = [
      { name: 'coherent', coherent: true },
      { name: 'through', write: 'through', ttl: '1h' },
      { name: 'behind', write: 'behind', ttl: '1h' },
    ] as const
    const cluster = await createTestCluster({ nodes: sized(1, 3), regions })
    onTestFinished(() => cluster.close())
    const timers = trackTimers(cluster.clientHost('app'))
    const cache = await cluster.connect({ timeout: LONG, ...options })
    if (one.isCut) for (const { host } of cluster.nodes) cluster.network.cut('app', host.name)
    const signals: (AbortSignal | undefined)[] = []
    const hang: Hang = (context) => {
      signals.push(context?.signal)
      return never()
    }
    begin(cache, hang).catch((error) => expect(error.code).not.toBe('INVALID_ARGUMENT'))
    await cluster.time.advance(one.afterMs)
    await cluster.run(cache.close(), 300_000)
    cluster.network.healAll()
    await cluster.time.advance(PAUSE_MS_MAX)
    // The simulated network repeats lost packets by timers of the host, as its kernel would.
    const stacks = [...timers.values()].map(({ stack = '' }) => stack)
    expect(stacks.filter((stack) => !/^.*\n.*\n.*simulated-network/.test(stack))).toEqual([])
    expect(signals.filter((signal) => signal?.aborted !== true)).toEqual([])
    await cluster.waitFor(() => cluster.nodes.every(({ core }) => core?.status().sessions === 0), 30_000)
  },
)
