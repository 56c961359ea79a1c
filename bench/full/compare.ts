/**
 * Compares two builds on a full cache. The two clusters are measured in alternating time slices, in which a client
 * reads random keys and stores the missing keys.
 */

import { randomBytes, randomInt } from 'node:crypto'
import { connectOf } from '../../test/harness/dist.ts'
import { THIS_BUILD } from '../peers/build.ts'
import type { FullOptions } from './measure.ts'
import { type Nodes, startNodes } from './nodes.ts'

const TURN_MS = 500
const WARM_UP_TURNS = 10
const RUNS = 3
const TURNS_PER_RUN = 12
const BYTES_UNDER_WAY = 1_000_000

interface Tally {
  calls: number
  ms: number
  slowestMs: number
}

const newTally = (): Tally => ({ calls: 0, ms: 0, slowestMs: 0 })

export async function compare(options: FullOptions, otherBuild: string): Promise<number> {
  const { firstPort, limitsBytes } = options
  await using ownNodes = await startNodes(firstPort, limitsBytes)
  await using otherNodes = await startNodes(firstPort + limitsBytes.length, limitsBytes, otherBuild)
  await using own = await fill(THIS_BUILD, ownNodes, options)
  await using other = await fill(otherBuild, otherNodes, options)
  for (let run = 0; run <= RUNS; run++) {
    const [mine, theirs] = [newTally(), newTally()]
    for (let turn = 0; turn < (run === 0 ? WARM_UP_TURNS : TURNS_PER_RUN); turn++) {
      await own.turn(mine)
      await other.turn(theirs)
    }
    const ratio = mine.calls / mine.ms / (theirs.calls / theirs.ms)
    const slowest = `${mine.slowestMs.toFixed(0)} ms against ${theirs.slowestMs.toFixed(0)} ms`
    if (run > 0) console.log(`run ${run}: ${ratio.toFixed(2)} times the calls; the slowest took ${slowest}`)
  }
  return 0
}

async function fill(
  build: string,
  nodes: Nodes,
  { valueBytes }: FullOptions,
): Promise<AsyncDisposable & { turn(tally: Tally): Promise<void> }> {
  const connect = await connectOf(build)
  const cache = await connect({ nodes: nodes.addresses, timeout: '20s', connectTimeout: '60s' })
  const value = randomBytes(Number(valueBytes))
  const concurrently = (work: () => Promise<unknown>): Promise<unknown> =>
    Promise.all(Array.from({ length: Math.min(256, Math.ceil(BYTES_UNDER_WAY / value.length)) }, work))
  let written = 0
  while ((await cache.stats()).entries >= 0.95 * written)
    for (let i = 0; i < 20; i++) await concurrently(() => cache.set(`page:${written++}`, value))
  const { entries, bytes } = await cache.stats()
  console.log(`${build} holds ${entries} entries in ${Math.round(bytes / 2 ** 20)} MB`)
  const turn = async (tally: Tally): Promise<void> => {
    const begunMs = performance.now()
    await concurrently(async () => {
      for (let nowMs = begunMs; nowMs < begunMs + TURN_MS; nowMs = performance.now()) {
        // Draw from twice as many keys as the cache holds. Half of the reads then miss, even if the two builds hold
        // different numbers of entries.
        const key = `page:${randomInt(2 * entries)}`
        if ((await cache.get(key)) === undefined) await cache.set(key, value)
        tally.calls++
        tally.slowestMs = Math.max(tally.slowestMs, performance.now() - nowMs)
      }
    })
    tally.ms += performance.now() - begunMs
  }
  return { turn, [Symbol.asyncDispose]: () => cache.close() }
}
