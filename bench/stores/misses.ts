/**
 * Counts the database queries that result from concurrent `get` calls for different keys, all of which miss the cache.
 */

import { keyOf, openClient, openTable, type Row, rowOf } from '../../test/harness/stores/table.ts'

export interface Misses {
  /** The number of concurrent calls. */
  readonly callers: number
  readonly keys: number
  readonly queries: number
  /** The number of calls that did not return the row of their key. */
  readonly wrong: number
}

const KEYS = 10_000

export async function countQueries(nodes: readonly string[], url: string, callers: number): Promise<Misses> {
  const table = await openTable({ url }, 'misses')
  try {
    const rows = Array.from({ length: KEYS }, (_, at) => ({ key: keyOf(at), value: rowOf(at), stamp: 1n }))
    await table.write(rows, new AbortController().signal)
    let [next, queries, wrong] = [0, 0, 0]
    const load: typeof table.load = (keys, signal) => {
      queries++
      return table.load(keys, signal)
    }
    await using client = await openClient(nodes)
    await client.region('misses').clear()
    const region = client.region<Row>('misses', { store: { load } })
    const work = async (): Promise<void> => {
      for (let at = next++; at < KEYS; at = next++) if ((await region.get(keyOf(at)))?.startMs !== at) wrong++
    }
    await Promise.all(Array.from({ length: callers }, work))
    return { callers, keys: KEYS, queries, wrong }
  } finally {
    await table.close()
  }
}
