/**
 * Tests that a burst of calls that are not awaited gets the same results as if the calls had run one after the other.
 * This must hold even if responses are lost or the primary dies at any point in the burst.
 */

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import { isFull } from '../../support/runner/test-size.ts'

/** The expected numbers under the two keys, which share one partition. */
type Model = Map<string, number>
/** Makes the call, and applies it to the model. @returns the call, and the result that it must have */
type Step = (cache: Cache, key: string, model: Model) => [Promise<unknown>, unknown]

const KEYS = ['{g}:a', '{g}:b']
const FILLER = Array.from({ length: 1100 }, (_, i) => `filler:${i}`)
const add = (model: Model, key: string) => model.set(key, (model.get(key) ?? 0) + 1).get(key)

const STEPS: Readonly<Record<string, Step>> = {
  get: (cache, key, model) => [cache.get(key), model.get(key)],
  linearizable: (cache, key, model) => [cache.get(key, { read: 'linearizable' }), model.get(key)],
  getEntry: (cache, key, model) => [cache.getEntry(key).then((entry) => entry?.value), model.get(key)],
  has: (cache, key, model) => [cache.has(key), model.has(key)],
  ttl: (cache, key, model) => [cache.ttl(key).then((ms) => ms !== undefined), model.has(key)],
  mget: (cache, _, model) => [cache.mget(KEYS), KEYS.map((key) => model.get(key))],
  longMget: (cache, key, model) => [cache.mget([...FILLER, key]).then((all) => all.at(-1)), model.get(key)],
  touch: (cache, key, model) => [cache.touch(key), model.has(key)],
  delete: (cache, key, model) => [cache.delete(key), model.delete(key)],
  longMdelete: (cache, key, model) => [cache.mdelete([...FILLER, key]), Number(model.delete(key))],
  getAndDelete: (cache, key, model) => {
    const value = model.get(key)
    model.delete(key)
    return [cache.getAndDelete(key), value]
  },
}

const COUNTER_STEPS: Readonly<Record<string, Step>> = {
  ...STEPS,
  increment: (cache, key, model) => [cache.increment(key), add(model, key)],
  countIfPresent: (cache, key, model) => [
    cache.count(key, 1, { when: 'present' }).then((count) => count?.value),
    model.has(key) ? add(model, key) : undefined,
  ],
  atomic: (cache, key, model) => {
    const other = KEYS.find((one) => one !== key) as string
    const isApplied = model.has(key) && add(model, other) !== undefined
    const group = cache.atomic().check(key, 'present').increment(other)
    return [group.execute().then(({ ok }) => ok), isApplied]
  },
}

const VALUE_STEPS: Readonly<Record<string, Step>> = {
  ...STEPS,
  set: (cache, key, model) => [cache.set(key, 100).then(() => 100), model.set(key, 100).get(key)],
  update: (cache, key, model) => [cache.update<number>(key, (n = 0) => n + 1), add(model, key)],
  updateIfPresent: (cache, key, model) => [
    cache.update<number>(key, (n, context) => (n === undefined ? context.skip() : n + 1)),
    model.has(key) ? add(model, key) : undefined,
  ],
  deletingUpdate: (cache, key, model) => {
    model.delete(key)
    return [cache.update(key, (_, context) => context.delete()), undefined]
  },
}

const FAULTS: Readonly<Record<string, (cluster: TestCluster, primary: number) => void>> = {
  none: () => {},
  lostAnswers: ({ network, time, nodes }) => {
    const release = network.hold(({ to }) => to === 'app')
    time.after(30, () => {
      for (const { nodeId } of nodes) network.reset('app', nodeId)
      release()
    })
  },
  death: (cluster, primary) => {
    const node = cluster.nodes[primary] as TestCluster['nodes'][number]
    cluster.network.hold(({ from, to }) => from === node.nodeId && to === 'app')
    cluster.time.after(3, () => cluster.killNode(node))
  },
}

it.for([
  ['counters', COUNTER_STEPS],
  ['values', VALUE_STEPS],
] as const)(
  'a burst of unawaited calls gives the same results as sequential calls, even if responses are lost (%s)',
  async ([, stepsByName]) => {
    const steps = fc.record({
      name: fc.constantFrom(...Object.keys(stepsByName)),
      key: fc.constantFrom(...KEYS),
      pauseMs: fc.constantFrom(0, 0, 0, 0.5, 2),
    })
    const property = fc.property(
      fc.array(steps, { minLength: 10, maxLength: 60, size: 'max' }),
      fc.constantFrom(...Object.keys(FAULTS)),
      fc.integer({ min: 0, max: 20 }),
      fc.boolean(),
      fc.integer(),
      async (program, fault, faultMs, nearCache, seed) => {
        const cluster = await createTestCluster({
          seed,
          node: { partitionCount: 1 },
          network: { slowShare: 0 },
        })
        try {
          const cache = await cluster.connect({ timeout: '30s', nearCache })
          await cluster.run(cache.has('k'))
          const primary = cluster.nodes.findIndex(
            ({ core }) => core?.dataPlane?.replicator.replica(0)?.role === 'primary',
          )
          cluster.time.after(faultMs, () => FAULTS[fault]?.(cluster, primary))
          const model: Model = new Map()
          const calls: ReturnType<Step>[] = []
          for (const { name, key, pauseMs } of program) {
            calls.push((stepsByName[name] as Step)(cache, key, model))
            if (pauseMs > 0) await cluster.time.advance(pauseMs)
          }
          const results = await cluster.run(Promise.all(calls.map(([call]) => call)))
          expect(results).toEqual(calls.map(([, expected]) => expected))
        } finally {
          cluster.close()
        }
      },
    )
    await fc.assert(property, { numRuns: isFull ? 400 : 20 })
  },
)
