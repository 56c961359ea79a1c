/** Steady traffic without faults. No test depends on what a certain seed draws. */

import { describe, expect, it } from 'vitest'
import { CacheError } from '../../../src/kernel/errors.ts'
import { openOwnCluster } from '../../support/client-on-cluster.ts'
import { sized } from '../../support/test-size.ts'
import { Admission, bottlenecksOf, queueingMarginMs } from './bottlenecks.ts'
import { CallRecord } from './call-record.ts'
import { CLIENT_CALLS, NOT_DRAWN } from './client-calls.ts'
import { drawWorkload, quietWorkload } from './draw.ts'
import { PROXY_CALLS } from './proxy-calls.ts'
import { runWorkload, simulateSteady } from './simulation.ts'
import { roundTripMs, type Workload } from './workload.ts'

/** The class of the client has these for the package's own tools. They are not part of `Cache`. */
const INTERNAL_MEMBERS = ['constructor', 'handle', 'core', 'metrics', 'locks', 'pendingWrites', 'inspect']

const seedsUpTo = (last: number): number[] => Array.from({ length: last }, (_, i) => i + 1)

describe('a healthy cluster under steady traffic', () => {
  it.each(seedsUpTo(sized(6, 60)))('ends every call within its bound, with seed %i', async (seed) => {
    const { violations, errors } = await simulateSteady(seed)
    expect(violations).toEqual([])
    expect(errors.get('calls')).toBeGreaterThan(10)
  })

  it.each(['getAndDelete', 'getAndTouch'] as const)(
    'names the busy key in whichever step %s of a large value times out',
    async (method) => {
      const { violations, errors } = await runWorkload(1, {
        ...quietWorkload(['set', method]),
        valueBytes: 70_000,
        callsPerRoundTrip: 2,
        clientPingMs: 40,
        peerPingMs: 40,
        isEven: false,
        isOverloaded: true,
      })
      expect(violations).toEqual([])
      expect(errors.get('calls refused under overload')).toBeGreaterThan(0)
    },
  )

  it.each(['getAndDelete', 'getAndTouch'] as const)(
    'ends %s of a large value within its bound while the key is not overloaded',
    async (method) => {
      const workload = { ...quietWorkload(['set', method]), valueBytes: 70_000, callsPerRoundTrip: 2 }
      expect((await runWorkload(1, workload)).violations).toEqual([])
    },
  )

  it('replays a seed event by event', async () => {
    const workload = { ...quietWorkload(['getOrSet', 'set', 'reencrypt']), clients: 2, isEven: false }
    const { traceHash } = await runWorkload(7, workload)
    expect((await runWorkload(7, workload)).traceHash).toBe(traceHash)
    expect((await runWorkload(8, workload)).traceHash).not.toBe(traceHash)
  })
})

describe('the draw', () => {
  const workloads = seedsUpTo(5000).map(drawWorkload)

  it('lists every member of the client, or the reason why it is left out', async () => {
    const { cache } = await openOwnCluster()
    const members = [...Reflect.ownKeys(cache), ...Reflect.ownKeys(Object.getPrototypeOf(cache))]
    const listed = [...Object.keys(CLIENT_CALLS), ...Reflect.ownKeys(NOT_DRAWN), ...INTERNAL_MEMBERS]
    expect(members.map(String).sort()).toEqual(listed.map(String).sort())
  })

  it('reaches every method within 500 seeds', () => {
    const drawn = new Set(workloads.slice(0, 500).flatMap(({ calls }) => calls.map(({ method }) => method)))
    expect(Object.keys(CLIENT_CALLS).filter((method) => !drawn.has(method))).toEqual([])
  })

  it('reaches every choice of options and every Redis command', () => {
    const drawn = new Set(workloads.flatMap(({ calls }) => calls.map(({ call }) => call)))
    const all = [...Object.values(CLIENT_CALLS).flat(), ...PROXY_CALLS]
    expect(all.filter((call) => !drawn.has(call)).map(({ name }) => name)).toEqual([])
  })

  it.each([false, true])('reaches every bottleneck, with overload: %s', (isOverloaded) => {
    const reached = workloads
      .filter((workload) => workload.isOverloaded === isOverloaded)
      .flatMap(bottlenecksOf)
    expect(new Set(reached.map(({ name }) => name))).toEqual(
      new Set(['lock', 'write-through', 'large values', 'optimistic retries']),
    )
  })
})

describe('the check', () => {
  /** The calls of `get` are replaced. */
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
    // A load takes one round trip.
    expect((await runWorkload(1, { ...workload, callsPerRoundTrip: 0.95 })).violations).toEqual([])
    const { violations } = await runWorkload(1, { ...workload, callsPerRoundTrip: 1.05 })
    expect(violations).toContainEqual(expect.stringMatching(/calls of get were too slow/))
  })

  it('finds calls that fail, calls that never end, and loads without a cause', async () => {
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
  ])('judges the error "%s" of an overloaded key', (message, violationCount) => {
    const record = new CallRecord({ name: 'set', boundMs: 1, roundTripMs: 1, overloadedKeys: ['busy'] })
    record.begin()
    record.fail('busy', 2000, new CacheError('TIMEOUT', message))
    expect(record.violations()).toHaveLength(violationCount)
  })

  it.each([
    [9, ['set', 'getAndDelete'], 65_537],
    [9, ['get', 'getAndTouch'], 65_537],
    [3, ['set', 'getAndDelete'], 65_536],
    [3, ['set', 'delete'], 65_537],
    [0, ['get', 'getAndTouch'], 65_536],
    [0, ['increment', 'getAndTouch'], 65_537],
  ] as const)(
    'adds %i round trips to the bounds of %j with values of %i bytes',
    (trips, methods, valueBytes) => {
      const workload = { ...quietWorkload(methods), valueBytes }
      const margins = workload.calls.map(
        ({ call }) => queueingMarginMs(call, workload) / roundTripMs(workload),
      )
      expect(margins).toEqual([trips, trips])
    },
  )

  it('limits only the calls that run one at a time', () => {
    const workload = quietWorkload(['lock', 'get'])
    const admission = new Admission(workload)
    const admitted = workload.calls.map(
      ({ call }) => seedsUpTo(10).filter(() => admission.admits(call, 0)).length,
    )
    expect(admitted).toEqual([3, 10])
  })
})
