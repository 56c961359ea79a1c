/**
 * Produces this node's reports for whichever node serves the dashboard. Every node does so, even without an HTTP port.
 * While no dashboard is open, the only work is to sample the metrics every STEP_MS for the load history.
 */

import type { Topic } from '../../control/node-calls.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import * as is from '../../kernel/shapes.ts'
import type { MetricFamily, MetricSample } from '../../observability/metric-families.ts'
import type { MetricName } from '../../observability/metrics.ts'
import type { CalledAdmin, Caller } from '../../security/audited-admin.ts'
import { RELEASE_VERSION } from '../../wire/release.ts'
import type * as api from '../../wire/services/admin.ts'
import { type NodeLoad, type RegionLoad, STEP_MS } from '../../wire/services/dashboard.ts'
import type { NodeContext } from '../node-context.ts'
import { type Failures, failuresIn } from './failures.ts'
import { LoadHistory, type PackedHistory, type RegionCounts, sumLoads } from './load-history.ts'

export interface Summary extends Failures {
  /** The node's release. */
  readonly version: string
  readonly url: string | undefined
  readonly load: NodeLoad
  readonly regions: readonly { readonly name: string; readonly entries: number; readonly load: RegionLoad }[]
  /** The metrics of the replication between sites. */
  readonly families?: readonly Pick<MetricFamily, 'name' | 'samples'>[]
}

export interface Reports {
  readonly summary: Summary
  readonly history: PackedHistory
  readonly hot: api.ListHotKeysReply
  readonly big: api.ListBigKeysReply
  readonly slow: api.ListSlowCallsReply
  readonly clients: api.ListClientsReply
  readonly curves: api.ListHitCurvesReply
  readonly events: { readonly events: readonly api.EventMessage[] }
}

export interface ReportRequest {
  /** A key of `Reports`, or a report of a later release. */
  readonly report: string
  /** A token with which the asking node vouches for the user of the dashboard. */
  readonly token: string
  readonly address: string
  /** `afterMs` and `regions` select the data of the `history` report. Other reports ignore them. */
  readonly afterMs?: number
  readonly regions?: readonly string[]
}

/** The reports are only displayed, so they are checked down to the lists and objects that the views walk through. */
const isRows = <Row>(shape: Partial<is.Shape<NoInfer<Row>>> = {}) => is.listOf(is.recordWith<Row>(shape))
const REPLIES: { readonly [Report in keyof Reports]: is.Shape<Reports[Report]> } = {
  summary: {
    version: is.text,
    url: is.optional(is.text),
    load: is.recordWith({}),
    regions: isRows({ name: is.text, load: is.recordWith({}) }),
    families: is.optional(isRows({ samples: isRows({ labels: is.recordWith({}) }) })),
    problems: isRows({ commands: is.texts }),
    backupCreatedMs: is.optional(is.number),
  },
  history: { firstStep: is.integer, loads: is.listOf(is.listOf(is.listOf(is.figure))) },
  hot: { nodeId: is.text, keys: isRows() },
  big: { nodeId: is.text, keys: isRows(), searching: is.flag, ageMs: is.figure },
  slow: { nodeId: is.text, calls: isRows() },
  clients: { nodeId: is.text, clients: isRows(), total: is.number },
  curves: { nodeId: is.text, curves: isRows({ gains: is.listOf(is.figure) }) },
  events: { events: isRows() },
}
const TOPIC: Topic<ReportRequest, object> = {
  name: 'dashboard',
  request: {
    report: is.text,
    token: is.text,
    address: is.text,
    afterMs: is.optional(is.number),
    regions: is.optional(is.texts),
  },
  reply: {},
}

/** Returns the topic of the call between nodes, with the reply of this report. */
export function topicOf<Report extends keyof Reports>(report: Report): Topic<ReportRequest, Reports[Report]> {
  return { ...TOPIC, reply: REPLIES[report] }
}

/** With these limits a reply fits into a call between nodes. */
export const KEYS_MAX = 15
export const ROWS_MAX = 60
const HOT_WINDOW_MS = 10_000
/**
 * The lag metric shows an event-loop pause for only 15 s. With this many samples, a pause stays visible for a minute.
 */
const PAUSE_SAMPLES = 9

export class NodeReports {
  readonly #node: NodeContext
  readonly #admin: CalledAdmin
  readonly #url: string | undefined
  readonly #history: LoadHistory
  #pausesMs: readonly number[] = []
  #timer: Timer | undefined

  /** @param admin checks the caller's permissions, and hides the keys that the caller may not read */
  constructor(node: NodeContext, admin: CalledAdmin, url: string | undefined) {
    this.#node = node
    this.#admin = admin
    this.#url = url
    this.#history = new LoadHistory(node.ports.clock.wallMs())
  }

  start(): void {
    this.#node.control.calls.serve(TOPIC, (request) => this.#answer(request))
    this.#scheduleSample()
  }

  close(): void {
    this.#timer?.cancel()
  }

  #scheduleSample(): void {
    const { clock, scheduler } = this.#node.ports
    this.#timer = scheduler.after(STEP_MS - (clock.wallMs() % STEP_MS), () => {
      const metrics = this.#node.metrics()
      this.#history.record(clock.wallMs(), countsOf(metrics))
      this.#pausesMs = [...this.#pausesMs.slice(1 - PAUSE_SAMPLES), pauseMsOf(metrics)]
      this.#scheduleSample()
    })
  }

  async #answer(request: ReportRequest): Promise<Reports[keyof Reports]> {
    const { report, token, address, afterMs = 0, regions = [] } = request
    if (report === 'summary') return this.#summary()
    if (report === 'history') return this.#history.stepsAfter(afterMs, regions)
    const admin = this.#admin
    const caller: Caller = { identity: await this.#node.callers.identify({ address }, token), address }
    switch (report) {
      case 'hot':
        return admin.listHotKeys({ region: '', limit: KEYS_MAX, windowMs: HOT_WINDOW_MS }, caller)
      case 'big':
        return admin.listBigKeys({ region: '', limit: KEYS_MAX }, caller)
      case 'slow':
        return admin.listSlowCalls({ region: '', limit: ROWS_MAX }, caller)
      case 'clients':
        return admin.listClients({ limit: ROWS_MAX }, caller)
      case 'curves':
        return admin.listHitCurves({ region: '', limit: ROWS_MAX }, caller)
      case 'events': {
        const { events } = await admin.listEvents({ afterId: 0, withinMs: 0, kinds: [] }, caller)
        const newest = events.toSorted((a, b) => a.lastMs - b.lastMs).slice(-ROWS_MAX)
        return { events: newest.map((event) => ({ ...event, details: '' })) }
      }
    }
    throw new CacheError('UNSUPPORTED', `there is no report ${report} in this release`)
  }

  #summary(): Summary {
    const metrics = this.#node.metrics()
    const total = (name: MetricName): number => sumOf(samplesOf(metrics, name))
    const regions = samplesOf(metrics, 'ringcache_region_entries').map(
      ({ labels: { region = '' }, value }) => ({
        name: region,
        entries: value,
        load: this.#history.newest(region),
      }),
    )
    const { hits, misses, writes } = sumLoads(regions.map(({ load }) => load))
    const atMs = total('ringcache_snapshot_last_timestamp_seconds') * 1000
    const snapshot = {
      atMs,
      bytes: total('ringcache_snapshot_last_bytes'),
      entries: total('ringcache_snapshot_last_entries'),
    }
    const load = {
      perSecond: hits + misses + writes,
      memoryBytes: total('ringcache_memory_bytes'),
      limitBytes: total('ringcache_memory_limit_bytes'),
      pauseMs: Math.max(pauseMsOf(metrics), ...this.#pausesMs),
      snapshot: atMs > 0 ? snapshot : undefined,
    }
    const { clock, observer } = this.#node.ports
    const families = metrics.filter(({ name }) => name.startsWith('ringcache_site_'))
    return {
      version: RELEASE_VERSION,
      url: this.#url,
      load,
      regions,
      ...failuresIn(observer.events, clock.wallMs()),
      families,
    }
  }
}

function samplesOf(metrics: readonly MetricFamily[], name: MetricName): readonly MetricSample[] {
  return metrics.find((family) => family.name === name)?.samples ?? []
}

function sumOf(samples: readonly MetricSample[]): number {
  return samples.reduce((sum, { value }) => sum + value, 0)
}

function pauseMsOf(metrics: readonly MetricFamily[]): number {
  return 1000 * sumOf(samplesOf(metrics, 'ringcache_event_loop_lag_seconds'))
}

function countsOf(metrics: readonly MetricFamily[]): Map<string, RegionCounts> {
  const counts = new Map<string, RegionCounts>()
  const samplesByMetricAndRegion = new Map<string, MetricSample[]>()
  for (const { name, samples } of metrics)
    for (const sample of samples) {
      const id = `${name} ${sample.labels['region']}`
      samplesByMetricAndRegion.getOrInsert(id, []).push(sample)
    }
  for (const {
    labels: { region = '' },
    value: bytes,
  } of samplesOf(metrics, 'ringcache_region_bytes')) {
    const regionSamples = (name: MetricName): readonly MetricSample[] =>
      samplesByMetricAndRegion.get(`${name} ${region}`) ?? []
    // Merge the latency histograms of reads and writes.
    const latencies = new Map<number, number>()
    for (const {
      labels: { le },
      value,
    } of regionSamples('ringcache_request_duration_seconds')) {
      const ms = le === '+Inf' ? Infinity : Number(le) * 1000
      if (le !== undefined) latencies.set(ms, (latencies.get(ms) ?? 0) + value)
    }
    counts.set(region, {
      hits: sumOf(regionSamples('ringcache_region_hits_total')),
      misses: sumOf(regionSamples('ringcache_region_misses_total')),
      writes: sumOf([
        ...regionSamples('ringcache_region_sets_total'),
        ...regionSamples('ringcache_region_deletes_total'),
      ]),
      evictions: sumOf(regionSamples('ringcache_region_evictions_total')),
      errors: sumOf(regionSamples('ringcache_region_errors_total')),
      nearHits: sumOf(regionSamples('ringcache_region_near_hits_total')),
      nearAbsent: sumOf(regionSamples('ringcache_region_near_absent_total')),
      bytes,
      latencies: [...latencies],
    })
  }
  return counts
}
