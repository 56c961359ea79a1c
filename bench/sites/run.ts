/** The state shared by all parts of `bench sites`: the options, the cluster setup, and the count of missed targets. */

import { randomBytes } from 'node:crypto'
import type { Cache } from '../../src/client/cache.ts'
import { partitionCountFor } from '../../src/topology/placement/partition-count.ts'
import { nowMs } from '../../test/harness/monotonic.ts'
import { TwoSites, type TwoSitesOptions } from '../../test/harness/sites/two-sites.ts'
import { quantile } from '../../test/harness/statistics.ts'

export interface SitesOptions {
  readonly parts: readonly string[]
  readonly nodes: number
  readonly delayMs: number
  readonly loadSeconds: number
  readonly rate: number | undefined
  readonly cutSeconds: number
  readonly build: string | undefined
  readonly firstPort: number
}

/** The amount by which the replication lag may exceed the link's delay. */
export const LAG_MARGIN_MS = 150
export const VALUE: string = randomBytes(100).toString('hex')
/** The configuration of each cluster. The region `plain` is not replicated to the other site. */
export const CONFIG: object = {
  memory: { limit: '1gb' },
  replication: { partitions: partitionCountFor(3) },
  regions: { linked: {}, plain: {} },
}

const CALLS_IN_FLIGHT = 256
const KEYS = 50_000

export class Run {
  readonly options: SitesOptions
  misses = 0

  constructor(options: SitesOptions) {
    this.options = options
  }

  startSites(more: Partial<TwoSitesOptions> = {}): Promise<TwoSites> {
    const { firstPort, delayMs, nodes } = this.options
    const setup = () => ({ config: CONFIG })
    return TwoSites.start({ firstPort, delayMs, nodes, region: 'linked', setup, ...more })
  }

  say(text: string): void {
    console.log(`       ${text}`)
  }

  check(holds: boolean, text: string): void {
    if (!holds) this.misses++
    console.log(`${holds ? 'ok    ' : 'MISSED'} ${text}`)
  }
}

/**
 * Measures the sets per second in a closed loop, where each caller starts a new call as soon as its previous call
 * returns.
 */
export async function throughput(cache: Cache, forMs: number): Promise<number> {
  const startMs = nowMs()
  let calls = 0
  const caller = async (): Promise<void> => {
    while (nowMs() < startMs + forMs) await cache.set(`key:${calls++ % KEYS}`, VALUE)
  }
  await Promise.all(Array.from({ length: CALLS_IN_FLIGHT }, caller))
  return (1000 * calls) / (nowMs() - startMs)
}

export function formatPercentiles(valuesMs: readonly number[], digits = 0): string {
  const at = (share: number): string => quantile(valuesMs, share).toFixed(digits)
  return `p50 ${at(0.5)} ms, p99 ${at(0.99)} ms, longest ${at(1)} ms`
}

export function whole(value: number): string {
  return Math.round(value).toLocaleString('en')
}
