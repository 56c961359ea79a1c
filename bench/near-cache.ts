/**
 * `npm run bench -- near-cache` compares the speed of near-cache reads with other in-process caches. It also measures
 * how soon a write invalidates the near cache of another client.
 *
 * All caches hold the same records. They are read alternately over several rounds, and the median is reported.
 */

import type { CommandLine } from '../test/harness/command-line.ts'
import { connectOf } from '../test/harness/dist.ts'
import { median, quantile } from '../test/harness/statistics.ts'
import { runCommand } from './command.ts'
import { type Reader, SUBJECTS } from './near-cache/subjects.ts'
import { THIS_BUILD } from './peers/build.ts'
import { installLibraries, libraryVersion } from './peers/library.ts'
import type { Servers } from './peers/peer.ts'
import { makeDataSet, sameRecord, type UserRecord } from './peers/records.ts'
import { startServers } from './peers/registry.ts'

interface Options {
  readonly subjects: readonly string[]
  readonly keys: number
  readonly seconds: number
  readonly rounds: number
  readonly writes: number
  readonly firstPort: number
}

const USAGE = `npm run bench -- near-cache [options]

  --subject LIST     of ${Object.keys(SUBJECTS).join(', ')} (all)
  --keys N           that every cache holds (1000)
  --seconds N        for which each is read, in all rounds together (2)
  --rounds N         in which the subjects take turns (5)
  --writes N         whose way into another process is timed (500)
  --port-base N      first of the loopback ports used (7500)
`
/** The number of reads between two checks of the clock. */
const BURST = 2000

interface Figures {
  readonly peeks: number[]
  readonly gets: number[]
}

/**
 * Runs the benchmark and returns the exit code: 0 on success, 1 if a cache returned wrong values, or 2 for invalid
 * arguments.
 */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse, run: measure })
}

function parse(given: CommandLine): Options {
  return {
    subjects: given.someOf('subject', Object.keys(SUBJECTS)) ?? Object.keys(SUBJECTS),
    keys: given.whole('keys', 1000, 1, 1_000_000),
    seconds: given.whole('seconds', 2, 1, 600),
    rounds: given.whole('rounds', 5, 1, 100),
    writes: given.whole('writes', 500, 1, 100_000),
    firstPort: given.whole('port-base', 7500, 1, 65_000),
  }
}

async function measure(options: Options): Promise<number> {
  const { subjects, firstPort, rounds, seconds } = options
  const data = makeDataSet(options.keys)
  if (subjects.includes('node-redis') && libraryVersion('redis') === undefined) {
    const problem = await installLibraries()
    if (problem !== undefined) throw new Error(problem)
  }
  const servers = new Map<string, Servers>()
  const readers = new Map<string, Reader>()
  try {
    for (const name of subjects) {
      const subject = SUBJECTS[name]
      if (subject === undefined) continue
      const { servers: kind } = subject
      if (kind !== undefined && !servers.has(kind))
        servers.set(kind, await startServers(kind, firstPort + 10 * servers.size))
      const addresses = kind === undefined ? [] : (servers.get(kind)?.addresses ?? [])
      readers.set(name, await subject.connect(addresses, data))
    }
    let hasFailed = false
    for (const [name, reader] of readers) {
      let wrong = 0
      for (const [i, key] of data.keys.entries()) {
        const value = (await reader.get(key)) as UserRecord | undefined
        if (!sameRecord(value, data.records[i] as UserRecord)) wrong++
      }
      if (wrong > 0) console.error(`FAILED ${name}: ${wrong} wrong values`)
      hasFailed ||= wrong > 0
    }
    const figures = new Map<string, Figures>()
    for (let round = 0; round <= rounds; round++) {
      for (const [name, reader] of readers) {
        const ms = (1000 * seconds) / rounds / 2
        const one = figures.get(name) ?? { peeks: [], gets: [] }
        const peeks = reader.peek === undefined ? undefined : peekFor(reader.peek, data.keys, ms)
        const gets = await getFor(reader.get, data.keys, ms)
        // Discard the first round, which only warms up the JIT compiler.
        if (round === 0) continue
        if (peeks !== undefined) one.peeks.push(peeks)
        one.gets.push(gets)
        figures.set(name, one)
      }
    }
    for (const [name, { peeks, gets }] of figures) {
      const peek = peeks.length === 0 ? '     –' : million(median(peeks))
      console.log(`${name.padEnd(18)} peek ${peek} M/s   awaited get ${million(median(gets))} M/s`)
    }
    for (const name of subjects) console.log(`${name}: ${SUBJECTS[name]?.about}`)
    const ringcache = servers.get('ringcache')
    if (ringcache !== undefined) await timeWrites(ringcache.addresses, options.writes)
    return hasFailed ? 1 : 0
  } finally {
    for (const reader of readers.values()) await reader.close()
    for (const one of servers.values()) await one.stop()
  }
}

function peekFor(peek: (key: string) => unknown, keys: readonly string[], ms: number): number {
  const beganMs = performance.now()
  let count = 0
  let at = 0
  let found = 0
  while (performance.now() - beganMs < ms) {
    for (let i = 0; i < BURST; i++) {
      if (peek(keys[at] as string) !== undefined) found++
      if (++at === keys.length) at = 0
    }
    count += BURST
  }
  if (found !== count) throw new Error(`${count - found} of ${count} entries were not there`)
  return (count / (performance.now() - beganMs)) * 1000
}

async function getFor(
  get: (key: string) => Promise<unknown>,
  keys: readonly string[],
  ms: number,
): Promise<number> {
  const beganMs = performance.now()
  let count = 0
  let at = 0
  while (performance.now() - beganMs < ms) {
    for (let i = 0; i < BURST; i++) {
      await get(keys[at] as string)
      if (++at === keys.length) at = 0
    }
    count += BURST
    // Yield to the event loop, so that the clients can process their heartbeats.
    await new Promise((resolve) => setImmediate(resolve))
  }
  return (count / (performance.now() - beganMs)) * 1000
}

/**
 * Measures and prints the time from the start of a write until the old value is removed from another client's near
 * cache.
 */
async function timeWrites(addresses: readonly string[], writes: number): Promise<void> {
  const connect = await connectOf(THIS_BUILD)
  const [near, other] = await Promise.all([
    connect({ nodes: addresses, nearCache: true }),
    connect({ nodes: addresses }),
  ])
  const tookMs: number[] = []
  for (let i = 0; i < writes; i++) {
    const key = `write:${i}`
    await other.set(key, 1)
    await near.get(key)
    const gone = new Promise<void>((resolve) => {
      const stop = near.on('invalidation', (what) => {
        if (what.key !== key) return
        stop()
        resolve()
      })
    })
    const beganMs = performance.now()
    await Promise.all([other.set(key, 2), gone.then(() => tookMs.push(performance.now() - beganMs))])
  }
  const at = (share: number): string => quantile(tookMs, share).toFixed(2)
  console.log(`a write is out of another near cache after ${at(0.5)} ms, p99 ${at(0.99)} ms`)
  await Promise.all([near.close(), other.close()])
}

function million(perSecond: number): string {
  return (perSecond / 1e6).toFixed(2).padStart(6)
}
