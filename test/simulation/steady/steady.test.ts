/** Tests steady traffic without faults. No test relies on a particular seed generating a particular workload. */

import { describe, expect, it } from 'vitest'
import { CacheError } from '../../../src/kernel/errors.ts'
import { openOwnCluster } from '../../support/clients/client-on-cluster.ts'
import { sized } from '../../support/runner/test-size.ts'
import { Admission, bottlenecksOf, queueingMarginMs } from './bottlenecks.ts'
import { CallRecord } from './call-record.ts'
import { CLIENT_CALLS, NOT_DRAWN } from './client-calls.ts'
import { drawWorkload, quietWorkload } from './draw.ts'
import { PROXY_CALLS } from './proxy-calls.ts'
import { runWorkload, simulateSteady } from './simulation.ts'
import { roundTripMs, type Workload } from './workload.ts'

/**
 * The members that the client class has only for the package's own tools. They are not part of the `Cache` interface.
 */
const INTERNAL_MEMBERS = [
  'constructor',
  'handle',
  'core',
  'metrics',
  'locks',
  'pendingWrites',
  'keyPrefix',
  'evictMany',
  'inspect',
]

const seedsUpTo = (last: number): number[] => Array.from({ length: last }, (_, i) => i + 1)

describe('a healthy cluster under steady traffic', () => {
  it.each(seedsUpTo(sized(6, 60)))(
    'completes every call within its latency bound, with seed %i',
    async (seed) => {
      const { violations, errors } = await simulateSteady(seed)
      expect(violations).toEqual([])
      expect(errors.get('calls')).toBeGreaterThan(10)
    },
  )

  it.each([
    ['set', 'getAndDelete', { valueBytes: 70_000 }],
    ['set', 'getAndTouch', { valueBytes: 70_000 }],
    ['getEntry', 'update', { callsPerRoundTrip: 4 }],
    ['getEntry', 'update', { callsPerRoundTrip: 4, clients: 3 }],
  ] as const)(
    'a timeout error names the overloaded key when %s alternates with %s (%o)',
    async (first, second, load) => {
      const { violations, errors } = await runWorkload(1, {
        ...quietWorkload([first, second]),
        callsPerRoundTrip: 2,
        clientPingMs: 40,
        peerPingMs: 40,
        isEven: false,
        isOverloaded: true,
        ...load,
      })
      expect(violations).toEqual([])
      expect(errors.get('calls refused under overload')).toBeGreaterThan(0)
    },
  )

  it.each(['getAndDelete', 'getAndTouch'] as const)(
    'completes %s of a large value within its latency bound while the key is not overloaded',
    async (method) => {
      const workload = { ...quietWorkload(['set', method]), valueBytes: 70_000, callsPerRoundTrip: 2 }
      expect((await runWorkload(1, workload)).violations).toEqual([])
    },
  )

  it.each(['get', 'has', 'mget', 'getOrSet'] as const)(
    'completes every call within its latency bound when one client mixes %s and update at a high rate',
    async (method) => {
      const workload = { ...quietWorkload([method, 'update']), callsPerRoundTrip: 8, isEven: false }
      expect(bottlenecksOf(workload)).toEqual([])
      expect((await runWorkload(1, workload)).violations).toEqual([])
    },
  )

  it('behaves identically in two runs of the same seed', async () => {
    const workload = { ...quietWorkload(['getOrSet', 'set', 'reencrypt']), clients: 2, isEven: false }
    const { traceHash } = await runWorkload(7, workload)
    expect((await runWorkload(7, workload)).traceHash).toBe(traceHash)
    expect((await runWorkload(8, workload)).traceHash).not.toBe(traceHash)
  })
})

describe('the workload generator', () => {
  const workloads = seedsUpTo(5000).map(drawWorkload)

  it('covers every member of the client, or lists the reason for leaving it out', async () => {
    const { cache } = await openOwnCluster()
    const members = [...Reflect.ownKeys(cache), ...Reflect.ownKeys(Object.getPrototypeOf(cache))]
    const listed = [
      ...Object.keys(CLIENT_CALLS),
      ...Object.keys(NOT_DRAWN),
      Symbol.asyncDispose,
      ...INTERNAL_MEMBERS,
    ]
    // The mark by which the other package recognizes a client is not a call.
    const names = members.map(String).filter((name) => !name.endsWith(' CacheClient)'))
    expect(names.sort()).toEqual(listed.map(String).sort())
  })

  it('uses every client method within 500 seeds', () => {
    const drawn = new Set(workloads.slice(0, 500).flatMap(({ calls }) => calls.map(({ method }) => method)))
    expect(Object.keys(CLIENT_CALLS).filter((method) => !drawn.has(method))).toEqual([])
  })

  it('uses every choice of options and every Redis command', () => {
    const drawn = new Set(workloads.flatMap(({ calls }) => calls.map(({ call }) => call)))
    const all = [...Object.values(CLIENT_CALLS).flat(), ...PROXY_CALLS]
    expect(all.filter((call) => !drawn.has(call)).map(({ name }) => name)).toEqual([])
  })

  it.each([false, true])('produces every kind of bottleneck (overloaded: %s)', (isOverloaded) => {
    const reached = workloads
      .filter((workload) => workload.isOverloaded === isOverloaded)
      .flatMap(bottlenecksOf)
    expect(new Set(reached.map(({ name }) => name))).toEqual(
      new Set(['lock', 'write-through', 'large values', 'updates', 'optimistic retries']),
    )
  })
})

describe('the checker of the steady simulation', () => {
  /** Returns a low-rate workload in which each `get` call is replaced by `run`. */
  function withGet(run: (typeof CLIENT_CALLS.get)[number]['run']): Workload {
    const workload = quietWorkload(['get'])
    return { ...workload, calls: workload.calls.map((one) => ({ ...one, call: { ...one.call, run } })) }
  }

  it('finds a queue that is served a little too slowly', async () => {
    let queue: Promise<unknown> = Promise.resolve()
    const workload = withGet(({ work }) => {
      queue = queue.then(work)
      return queue
    })
    // Each queued load takes one round trip, so the queue's capacity is one call per round trip.
    expect((await runWorkload(1, { ...workload, callsPerRoundTrip: 0.95 })).violations).toEqual([])
    const { violations } = await runWorkload(1, { ...workload, callsPerRoundTrip: 1.05 })
    expect(violations).toContainEqual(expect.stringMatching(/calls of get were too slow/))
  })

  it('finds calls that fail, calls that never end, and unnecessary loads', async () => {
    const found = async (workload: Workload): Promise<string> =>
      (await runWorkload(1, workload)).violations.join()
    expect(await found(withGet(({ cache, key }) => cache.increment(key)))).toMatch(/failed.*WRONG_TYPE/)
    expect(await found(withGet(() => new Promise(() => {})))).toMatch(/never ended/)
    expect(await found(withGet(({ key, load }) => load([key])))).toMatch(/was loaded \d+ times/)
  })

  it.each([
    ['the key "busy" has too many writes', 0],
    ['the node did not answer in time', 1],
    ['the key "busy" was not written: check the cluster', 1],
  ])(
    'requires an overload error to name the busy key and not to blame the cluster: "%s"',
    (message, violationCount) => {
      const record = new CallRecord({ name: 'set', boundMs: 1, roundTripMs: 1, overloadedKeys: ['busy'] })
      record.begin()
      record.fail('busy', 2000, new CacheError('TIMEOUT', message))
      expect(record.violations()).toHaveLength(violationCount)
    },
  )

  it.each([
    [9, ['set', 'getAndDelete'], 65_537],
    [9, ['get', 'getAndTouch'], 65_537],
    [3, ['set', 'getAndDelete'], 65_536],
    [3, ['set', 'delete'], 65_537],
    [0, ['get', 'getAndTouch'], 65_536],
    [0, ['increment', 'getAndTouch'], 65_537],
  ] as const)(
    'allows %i extra round trips of queueing for the calls %j with values of %i bytes',
    (trips, methods, valueBytes) => {
      const workload = { ...quietWorkload(methods), valueBytes }
      const margins = workload.calls.map(
        ({ call }) => queueingMarginMs(call, workload) / roundTripMs(workload),
      )
      expect(margins).toEqual([trips, trips])
    },
  )

  it('rate-limits only the calls that have to run one at a time', () => {
    const workload = quietWorkload(['lock', 'get'])
    const admission = new Admission(workload)
    const admitted = workload.calls.map(
      ({ call }) => seedsUpTo(10).filter(() => admission.admits(call, 0)).length,
    )
    expect(admitted).toEqual([3, 10])
  })
})
