/**
 * `npm run bench -- embedded` measures sequential, awaited `get` calls on an embedded cache. It compares them with a
 * Map and lru-cache in the same process, which return the stored object itself instead of a copy.
 *
 * Each round measures all caches one after the other, so that other load on the machine affects them equally. The
 * result is the median of the rounds.
 */

import { writeFileSync } from 'node:fs'
import { isDeepStrictEqual } from 'node:util'
import { LRUCache } from 'lru-cache'
import { connectOf } from '../test/harness/dist.ts'
import { nowMs } from '../test/harness/monotonic.ts'
import { median } from '../test/harness/statistics.ts'
import { table } from '../test/harness/table.ts'
import { runCommand } from './command.ts'
import { type EmbeddedBenchOptions, parseOptions, USAGE } from './embedded/options.ts'
import { THIS_BUILD } from './peers/build.ts'

/** Maps each kind of value to a function that returns the value for the i-th key. */
const VALUES: Readonly<Record<string, (i: number) => unknown>> = {
  text: (i) => `a small text ${i}`,
  number: (i) => i,
  object: (i) => ({
    ...{ id: i, name: 'Ada Lovelace', email: `ada${i}@example.org`, age: 36, isActive: true },
    ...{ score: 12.5, city: 'London', country: 'GB', note: null, visits: 1234 + i },
  }),
}
const KINDS: readonly string[] = [...Object.keys(VALUES), 'missing']
const ROUND_SECONDS = 0.25
/** The number of reads between two checks of the clock. */
const READS_PER_CLOCK_CHECK = 1000

interface Subject {
  readonly name: string
  get(key: string): unknown
  close(): Promise<void>
}

/** Nanoseconds per read, by kind of value. */
type Figures = Readonly<Record<string, number>>

/**
 * Runs the benchmark and returns the exit code: 0 on success, 1 if a read returns a wrong value, or 2 for invalid
 * arguments.
 */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse: parseOptions, run: measure })
}

async function measure({ seconds, keys, build, json }: EmbeddedBenchOptions): Promise<number> {
  const subjects = [mapOf(keys), lruCacheOf(keys), await embeddedOf('ringcache', THIS_BUILD, keys)]
  if (build !== undefined) subjects.push(await embeddedOf('ringcache, other build', build, keys))
  try {
    for (const subject of subjects) await check(subject, keys)
    const samples = subjects.map(() => KINDS.map((): number[] => []))
    // The first round only warms up.
    for (let round = 0; round <= Math.ceil(seconds / ROUND_SECONDS); round++) {
      for (const [k, kind] of KINDS.entries()) {
        const names = Array.from({ length: keys }, (_, i) => `${kind}:${i}`)
        for (const [s, subject] of subjects.entries()) {
          const ns = await nsPerRead(subject, names)
          if (round > 0) samples[s]?.[k]?.push(ns)
        }
      }
    }
    const report = subjects.map(({ name }, s) => ({
      name,
      figures: Object.fromEntries(KINDS.map((kind, k) => [kind, median(samples[s]?.[k] ?? [])])) as Figures,
    }))
    console.log(`Nanoseconds per awaited get, ${keys} keys, one after the other`)
    const rows = report.map(({ name, figures }) => [
      name,
      ...KINDS.map((kind) => (figures[kind] ?? 0).toFixed(0)),
    ])
    for (const line of table([['', ...KINDS], ...rows])) console.log(line)
    if (json !== undefined) writeFileSync(json, `${JSON.stringify(report, undefined, 2)}\n`)
    return 0
  } finally {
    for (const subject of subjects) await subject.close()
  }
}

async function nsPerRead(subject: Subject, names: readonly string[]): Promise<number> {
  const startMs = nowMs()
  let reads = 0
  let elapsedMs = 0
  while (elapsedMs < 1000 * ROUND_SECONDS) {
    for (let i = 0; i < READS_PER_CLOCK_CHECK; i++)
      await subject.get(names[(reads + i) % names.length] as string)
    reads += READS_PER_CLOCK_CHECK
    elapsedMs = nowMs() - startMs
  }
  return (elapsedMs * 1e6) / reads
}

/** Reads all keys, and throws if a result differs from the stored value. */
async function check(subject: Subject, keys: number): Promise<void> {
  for (let i = 0; i < keys; i++) {
    for (const kind of KINDS) {
      const found = await subject.get(`${kind}:${i}`)
      if (!isDeepStrictEqual(found, VALUES[kind]?.(i)))
        throw new Error(`${subject.name} returned another value for ${kind}:${i} than was stored`)
    }
  }
}

function* entriesOf(keys: number): Iterable<[string, unknown]> {
  for (const [kind, make] of Object.entries(VALUES))
    for (let i = 0; i < keys; i++) yield [`${kind}:${i}`, make(i)]
}

function mapOf(keys: number): Subject {
  const map = new Map(entriesOf(keys))
  return { name: 'Map', get: (key) => map.get(key), close: async () => {} }
}

function lruCacheOf(keys: number): Subject {
  const cache = new LRUCache<string, NonNullable<unknown>>({ max: KINDS.length * keys })
  for (const [key, value] of entriesOf(keys)) cache.set(key, value as NonNullable<unknown>)
  return { name: 'lru-cache', get: (key) => cache.get(key), close: async () => {} }
}

async function embeddedOf(name: string, build: string, keys: number): Promise<Subject> {
  const connect = await connectOf(build)
  const cache = await connect({ embedded: true })
  await cache.mset(entriesOf(keys))
  return { name, get: (key) => cache.get(key), close: () => cache.close() }
}
