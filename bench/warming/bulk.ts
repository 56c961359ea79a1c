/**
 * Compares several ways to fill an empty region on three nodes, in alternating runs. The rows are generated lazily.
 *
 * Memory use is measured in an extra, untimed run of each method. After every 10 % of the rows, that run forces a
 * garbage collection and records the heap size.
 */

import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { type Cache, connect } from '../../src/index.ts'
import { Warmer } from '../../src/warming/index.ts'
import { nowMs } from '../../test/harness/monotonic.ts'
import { startNodeProcesses } from '../../test/harness/node-processes.ts'
import { median } from '../../test/harness/statistics.ts'

interface Row {
  readonly id: number
  readonly name: string
}

type Fill = (cache: Cache, rows: Iterable<Row>) => Promise<unknown>

const FIRST_PORT = 17_861
const ttl = '1h'
const key = ({ id }: { readonly id: number }): string => `product:${id}`
const rowOf = (id: number): Row => ({ id, name: `product ${id}`.padEnd(80, '.') })
const load = (keys: readonly string[]): Row[] =>
  keys.map((one) => rowOf(Number(one.slice('product:'.length))))

const FILLS: Readonly<Record<string, Fill>> = {
  mset: (cache, rows) => cache.mset(pairsOf(rows), { ttl }),
  'warm, rows': (cache, rows) => new Warmer(cache).warm(rows, { key, ttl }),
  'warm, rows of a stream': (cache, rows) => new Warmer(cache).warm(streamOf(rows), { key, ttl }),
  'warm, keys and a loader': (cache, rows) => new Warmer(cache).warm(rows, { key, load, ttl }),
}

/** Measures each way of filling the region with `count` entries, and returns the rows of the results table. */
export async function measureBulk(count: number, rounds: number): Promise<string[][]> {
  setFlagsFromString('--expose-gc')
  const collect: () => void = runInNewContext('gc')
  await using nodes = await startNodeProcesses(FIRST_PORT, 3, { memory: { limit: '1gb' } })
  await using cache = await connect({ nodes: nodes.addresses, connectTimeout: '30s', timeout: '30s' })
  const kinds = Object.entries(FILLS).map(([name, fill]) => ({ name, fill, rates: [] as number[] }))
  // The first round is not counted, and only warms up the JIT compiler.
  for (let round = -1; round < rounds; round++) {
    for (const { fill, rates } of kinds) {
      await cache.clear()
      const startMs = nowMs()
      await fill(cache, rowsOf(round < 0 ? count / 10 : count))
      if (round >= 0) rates.push((1000 * count) / (nowMs() - startMs))
    }
  }
  const lines = [['', 'keys/s', 'ratio', 'hits', 'heap in MB after each tenth']]
  for (const { name, fill, rates } of kinds) {
    await cache.clear()
    const heap: string[] = []
    const noteHeap = (): void => {
      collect()
      heap.push((process.memoryUsage().heapUsed / 2 ** 20).toFixed(0))
    }
    await fill(cache, rowsOf(count, noteHeap))
    const ratio = median(rates.map((rate, round) => rate / (kinds[0]?.rates[round] ?? Number.NaN)))
    const hits = `${((100 * (await hitsOf(cache, count))) / count).toFixed(3)} %`
    lines.push([name, median(rates).toFixed(0), ratio.toFixed(2), hits, heap.join(' ')])
  }
  return lines
}

function* rowsOf(count: number, afterTenth?: () => void): Iterable<Row> {
  const tenth = Math.floor(count / 10)
  for (let id = 0; id < count; id++) {
    yield rowOf(id)
    if ((id + 1) % tenth === 0) afterTenth?.()
  }
}

function* pairsOf(rows: Iterable<Row>): Iterable<[string, Row]> {
  for (const row of rows) yield [key(row), row]
}

async function* streamOf(rows: Iterable<Row>): AsyncIterable<Row> {
  for (const row of rows) yield row
}

async function hitsOf(cache: Cache, count: number): Promise<number> {
  let hits = 0
  for (let from = 0; from < count; from += 10_000) {
    const keys = Array.from({ length: Math.min(10_000, count - from) }, (_, i) => key({ id: from + i }))
    hits += (await cache.mget<Row>(keys)).filter((row, i) => row?.id === from + i).length
  }
  return hits
}
