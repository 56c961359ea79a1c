/** Performs one run of `npm run bench -- full`, which writes more data than a cluster can hold. */

import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import type * as Ringcache from '../../src/index.ts'
import { THIS_BUILD } from '../peers/build.ts'
import { rssBytesOf } from '../peers/process-usage.ts'
import { startNodes } from './nodes.ts'
import { PAGE_BYTES_MAX, Pages } from './pages.ts'

export interface FullOptions {
  /** The memory limit of each node. */
  readonly limitsBytes: readonly number[]
  readonly valueBytes: number | 'pages'
  readonly build: string | undefined
  readonly fills: number
  readonly firstPort: number
}

const COPIES = 3
const SESSIONS = 900
const ROUNDS = 10
const SAMPLE_MS = 100
const IMBALANCE_MAX = 1.25
/**
 * The total size of the values in flight, from which the number of concurrent calls is derived. The size is large
 * enough to fill the client's request frames, but stays within a node's limit for uploads.
 */
const BYTES_UNDER_WAY = 1_000_000
const CALLS_MIN = 8
const CALLS_MAX = 512

/** Runs the benchmark and returns the exit code. */
export async function measure({ limitsBytes, valueBytes, fills, firstPort }: FullOptions): Promise<number> {
  const built = pathToFileURL(join(THIS_BUILD, 'dist', 'lib', 'index.js')).href
  const { connect } = (await import(built)) as typeof Ringcache
  await using nodes = await startNodes(firstPort, limitsBytes)
  const settings = { timeout: '20s', connectTimeout: '60s', compression: false } as const
  await using cache = await connect({ nodes: nodes.addresses, ...settings })
  const sessions = cache.region('sessions')
  const ids = Array.from({ length: SESSIONS }, (_, i) => `session:${i}`)
  await sessions.mset(ids.map((id) => [id, 'a session'] as const))

  const limitBytes = Math.min(...limitsBytes)
  // An upper bound on the data that the cluster can hold, not counting replicas. The bound assumes that each node
  // stores as many bytes as the smallest memory limit allows.
  const memoryBytes = (limitBytes * limitsBytes.length) / COPIES
  const pages = valueBytes === 'pages' ? new Pages(3 * memoryBytes) : undefined
  const value = randomBytes(valueBytes === 'pages' ? PAGE_BYTES_MAX : valueBytes)
  let [writes, writtenBytes, refused] = [0, 0, 0]
  const store = async (key: string, bytes: number): Promise<void> => {
    await cache.set(key, value.subarray(0, bytes)).catch(() => refused++)
  }
  const step = async (): Promise<number> => {
    if (pages !== undefined) return pages.request(async (key) => (await cache.get(key)) !== undefined, store)
    await store(`page:${writes++}`, value.length)
    return value.length
  }

  let rssShare = 0
  const sampler = setInterval(() => {
    rssShare = Math.max(
      rssShare,
      ...nodes.pids.map((pid, at) => rssBytesOf(pid) / (limitsBytes[at] as number)),
    )
  }, SAMPLE_MS).unref()
  const calls = Math.min(CALLS_MAX, Math.max(CALLS_MIN, Math.round(BYTES_UNDER_WAY / value.length)))
  let entries: number[] = []
  let heldBytes = 0
  console.log('written   MB/s   values / limit   highest resident / limit   entries by primary')
  for (let round = 1; round <= ROUNDS; round++) {
    const [startMs, startBytes] = [performance.now(), writtenBytes]
    const work = async (): Promise<void> => {
      while (writtenBytes < (fills * memoryBytes * round) / ROUNDS) {
        const bytes = await step()
        writtenBytes += bytes
      }
    }
    await Promise.all(Array.from({ length: calls }, work))
    const rate = (writtenBytes - startBytes) / (performance.now() - startMs) / 1000
    const stats = await cache.stats()
    entries = Object.values(stats.nodes).map((node) => node.entries)
    heldBytes = pages === undefined ? stats.entries * value.length : stats.bytes
    const share = `${((100 * heldBytes) / memoryBytes).toFixed(1)} %`
    const cells = [`${(writtenBytes / memoryBytes).toFixed(1)} ×`.padStart(7), rate.toFixed(0).padStart(4)]
    console.log(
      [...cells, share.padStart(14), rssShare.toFixed(2).padStart(24), entries.join(' / ')].join('   '),
    )
    rssShare = 0
  }
  clearInterval(sampler)

  const left = (await sessions.mget(ids)).filter((session) => session !== undefined).length
  const unevenness = Math.max(...entries) / Math.min(...entries)
  console.log(
    `fullest / emptiest primary ${unevenness.toFixed(2)}, sessions ${left} of ${SESSIONS}, refused writes ${refused}`,
  )
  if (pages !== undefined) {
    const { measured, ideal } = pages.hitRatios(heldBytes)
    console.log(
      `hit ratio ${(100 * measured).toFixed(1)} %, one ideal LRU of the same capacity ${(100 * ideal).toFixed(1)} %`,
    )
  }
  return left === SESSIONS && refused === 0 && unevenness <= IMBALANCE_MAX ? 0 : 1
}
