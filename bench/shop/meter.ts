/** Measures the shop's performance after the warm-up, and prints the progress of the run. */

import { cpuUsOf } from '../peers/process-usage.ts'
import type { Customers } from './customers.ts'
import type { Counts, Shops } from './shops.ts'

export interface Figures {
  readonly seconds: number
  readonly requestsPerSecond: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly longestMs: number
  /** The number of database queries per 1,000 requests. */
  readonly queries: number
  /** The fraction of page views that needed no database query. */
  readonly hitRatio: number
  /** CPU time per request, of the shop's processes and of the cache's servers. */
  readonly shopCpuUs: number
  readonly serverCpuUs: number
}

export interface Metered {
  readonly name: string
  readonly shops: Shops
  readonly customers: Customers
  readonly serverPids: () => readonly number[]
  /** Returns the status text for the progress line after the warm-up. */
  readonly progress: () => string
}

type Totals = Counts & Readonly<Record<'ms' | 'views' | 'shopCpuUs' | 'serverCpuUs', number>>

const PROGRESS_MS = 10_000

export class Meter implements Disposable {
  readonly #metered: Metered
  readonly #timer: NodeJS.Timeout = setInterval(() => this.#show(), PROGRESS_MS)
  /** The last CPU time read for each server's process id. The value is kept when the server is killed. */
  readonly #serverCpuUs = new Map<number, number>()
  #start: Totals | undefined
  #requestsShown = 0
  #examplesShown: number

  constructor(metered: Metered) {
    this.#metered = metered
    this.#examplesShown = metered.customers.witness.examples.length
  }

  get elapsedMs(): number {
    return this.#start === undefined ? 0 : performance.now() - this.#start.ms
  }

  async start(): Promise<void> {
    this.#start = await this.#totals()
    this.#metered.customers.latencies.reset()
    this.#requestsShown = 0
    this.#timer.refresh()
  }

  /** Returns the figures for the time since `start` was called. */
  async read(): Promise<Figures> {
    const now = await this.#totals()
    const grown = (name: keyof Totals): number => now[name] - (this.#start?.[name] ?? 0)
    const { latencies } = this.#metered.customers
    return {
      seconds: grown('ms') / 1000,
      requestsPerSecond: (1000 * latencies.total) / grown('ms'),
      p50Ms: latencies.percentileUs(0.5) / 1000,
      p99Ms: latencies.percentileUs(0.99) / 1000,
      longestMs: latencies.percentileUs(1) / 1000,
      queries: (1000 * grown('queries')) / latencies.total,
      hitRatio: 1 - grown('renders') / grown('views'),
      shopCpuUs: grown('shopCpuUs') / latencies.total,
      serverCpuUs: grown('serverCpuUs') / latencies.total,
    }
  }

  [Symbol.dispose](): void {
    clearInterval(this.#timer)
  }

  async #totals(): Promise<Totals> {
    const { shops, customers } = this.#metered
    return {
      ...(await shops.counts()),
      ms: performance.now(),
      views: customers.views,
      shopCpuUs: cpuUsOf(shops.pids),
      serverCpuUs: this.#readServers(),
    }
  }

  #readServers(): number {
    for (const pid of this.#metered.serverPids()) this.#serverCpuUs.set(pid, cpuUsOf([pid]))
    return [...this.#serverCpuUs.values()].reduce((sum, us) => sum + us, 0)
  }

  #show(): void {
    const { name, customers, progress } = this.#metered
    const { latencies, witness, warmUpShare } = customers
    this.#readServers()
    for (const example of witness.examples.slice(this.#examplesShown)) console.error(`${name}: ${example}`)
    const perSecond = Math.round((1000 * (latencies.total - this.#requestsShown)) / PROGRESS_MS)
    const faults = Object.values(witness.faults).reduce((sum, count) => sum + count)
    const state = this.#start === undefined ? `warm-up ${Math.floor(100 * warmUpShare)} %` : progress()
    console.error(`${name}: ${perSecond} requests/s, ${faults} faults, ${state}`)
    this.#examplesShown = witness.examples.length
    this.#requestsShown = latencies.total
  }
}

/** Formats a duration as `m:ss`. */
export function formatDuration(ms: number): string {
  const seconds = Math.max(0, Math.round(ms / 1000))
  return `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, '0')}`
}
