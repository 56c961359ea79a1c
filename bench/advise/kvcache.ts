/**
 * Generates a random request trace with the key popularity and value sizes of CacheLib's `kvcache_reg` workload. Value
 * sizes are capped at 64 KiB.
 */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Random, SeededRandom, uniform } from '../../src/kernel/random.ts'
import type { Trace } from './replay.ts'

export function kvcacheTrace(folder: string, requests: number): Trace {
  const read = (name: string): Record<string, number[]> =>
    JSON.parse(readFileSync(join(folder, `kvcache_reg.${name}.json`), 'utf8'))
  const { popularityBuckets = [], popularityWeights = [] } = read('pop')
  const { valSizeRange = [], valSizeRangeProbability = [] } = read('sizes')
  const random = new SeededRandom(1)
  const nextBucket = chooser(popularityWeights, random)
  const nextSize = chooser(valSizeRangeProbability, random)
  const ends = runningSums(popularityBuckets)
  const sizes = new Uint16Array(ends.at(-1) ?? 0)
  const keys = new Uint32Array(requests)
  const valueBytes = new Uint16Array(requests)
  for (let at = 0; at < requests; at++) {
    const bucket = nextBucket()
    const id = (ends[bucket - 1] ?? 0) + Math.floor(uniform(random) * (popularityBuckets[bucket] ?? 0))
    sizes[id] ||= Math.min(0xffff, valSizeRange[nextSize()] ?? 0)
    keys[at] = id
    valueBytes[at] = sizes[id] ?? 0
  }
  return { name: 'kvcache', keys, valueBytes }
}

/** Returns a function that picks a random index, with a probability proportional to the weight at that index. */
function chooser(weights: readonly number[], random: Random): () => number {
  const sums = runningSums(weights)
  return () => {
    const wanted = uniform(random) * (sums.at(-1) ?? 0)
    let [low, high] = [0, sums.length - 1]
    while (low < high) {
      const middle = (low + high) >>> 1
      if ((sums[middle] ?? 0) <= wanted) low = middle + 1
      else high = middle
    }
    return low
  }
}

function runningSums(values: readonly number[]): Float64Array {
  const sums = Float64Array.from(values)
  for (let at = 1; at < sums.length; at++) sums[at] = (sums[at] ?? 0) + (sums[at - 1] ?? 0)
  return sums
}
