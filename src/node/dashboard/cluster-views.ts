/** Gathers the reports of all nodes, with the caller's permissions, and merges them into the views of the dashboard. */

import type { Finding } from '../../control/rebalance/findings.ts'
import { ClusterEventFilter } from '../../observability/cluster/cluster-events.ts'
import {
  mergedBigKeys,
  mergedClients,
  mergedHotKeys,
  mergedSlowCalls,
} from '../../observability/cluster/merged-inspection.ts'
import { regionAdvice } from '../../observability/cluster/region-advice.ts'
import { siteLinks } from '../../observability/cluster/site-links.ts'
import type { Caller } from '../../security/audited-admin.ts'
import { starvedGroup } from '../../topology/placement/groups.ts'
import type { Topology } from '../../topology/topology.ts'
import type { AdminApi, AlertMessage } from '../../wire/services/admin.ts'
import {
  type DashboardRoutes,
  HISTORY_STEPS,
  type History,
  type NodeRow,
  type Overview,
  type Rows,
  type Silence,
  STEP_MS,
} from '../../wire/services/dashboard.ts'
import { Availability } from '../admin/availability.ts'
import { requireTopology } from '../admin/topology-changes.ts'
import type { NodeContext } from '../node-context.ts'
import { diagnose } from './diagnosis.ts'
import { openProblems } from './failures.ts'
import { sumLoads, unpackLoad } from './load-history.ts'
import { KEYS_MAX, type ReportRequest, type Reports, ROWS_MAX, topicOf } from './node-reports.ts'
import { movesOf, partitionsOf } from './ring-view.ts'
import { type Answer, SharedAnswers } from './shared-answers.ts'

/** After this time without an answer, a node counts as stalled. */
const TIMEOUT_MS = 1_500
/** For how long a report is reused. */
const REPORT_TTL_MS: Readonly<Record<keyof Reports, number>> = {
  summary: 500,
  history: 2_000,
  hot: 2_000,
  big: 3_000,
  slow: 1_500,
  clients: 1_500,
  curves: 3_000,
  events: 1_500,
}
const ADVISED_REGIONS_MAX = 12
const SURVEY_TTL_MS = 10_000
/**
 * The load history consists of fixed intervals (steps). Nodes may need this long to record a step that has ended, so
 * the step is not shown earlier.
 */
const RECORDING_DELAY_MS = 500

interface GatheredReports<Reply> {
  /** The answer of each node, by node id. */
  readonly answers: ReadonlyMap<string, Answer<Reply>>
  readonly replies: readonly Reply[]
  /** The ids of the nodes without a reply. */
  readonly missing: readonly string[]
}

export class ClusterViews {
  readonly #node: NodeContext
  readonly #admin: AdminApi
  readonly #survey: () => Promise<Finding[]>
  readonly #answerCache: SharedAnswers

  /** @param admin checks no permissions. The HTTP port has already checked that the caller has `monitor`. */
  constructor(node: NodeContext, admin: AdminApi, survey: () => Promise<Finding[]>) {
    this.#node = node
    this.#admin = admin
    this.#survey = survey
    this.#answerCache = new SharedAnswers(node.ports)
  }

  async overview(caller: Caller): Promise<Overview> {
    const { admin: control, ports } = this.#node
    const [summaries, hot, big, surveyAnswer, alerts] = await Promise.all([
      this.#gather('summary', caller),
      this.hot(caller),
      this.big(caller),
      this.#answerCache.get('survey', SURVEY_TTL_MS, this.#survey),
      this.#answerCache.get(
        'alerts',
        REPORT_TTL_MS.summary,
        async (): Promise<readonly AlertMessage[]> => (await this.#admin.listAlerts({})).alerts,
      ),
    ])
    const topology = requireTopology(control)
    const [status, nodeList, { regions }, { groups }] = await Promise.all([
      this.#admin.status({}),
      this.#admin.listNodes({}),
      this.#admin.listRegions({}),
      this.#admin.listGroups({}),
    ])
    const silences = new Map(
      nodeList.nodes.map(({ nodeId }) => [
        nodeId,
        this.#silenceOf(topology, nodeId, summaries.answers.get(nodeId)),
      ]),
    )
    const silentNodeIds = new Set([...silences].flatMap(([nodeId, silence]) => (silence ? nodeId : [])))
    const nodes = nodeList.nodes
      .map((view): NodeRow => {
        const { load, url } = summaries.answers.get(view.nodeId)?.reply ?? {}
        return {
          ...view,
          ...partitionsOf(topology, view.nodeId, silentNodeIds),
          silence: silences.get(view.nodeId),
          load,
          url,
          version: summaries.answers.get(view.nodeId)?.reply?.version,
        }
      })
      .sort((a, b) => a.nodeId.localeCompare(b.nodeId, 'en', { numeric: true }))
    const regionReports = summaries.replies.flatMap((summary) => summary.regions)
    const rows = regions.map((region) => {
      const parts = regionReports.filter(({ name }) => name === region.name)
      return {
        ...region,
        entries: parts.reduce((sum, { entries }) => sum + entries, 0),
        load: sumLoads(parts.map(({ load }) => load)),
      }
    })
    const served = Math.min(
      status.partitions - status.partitionsBlocked,
      nodes.reduce((sum, { primaries, blocked }) => sum + primaries - blocked, 0),
    )
    const problems = diagnose({
      nodes,
      isAllServed: served === status.partitions,
      regions: rows,
      stopped: topology.ring.nodes.flatMap(({ nodeId, weight }) =>
        weight > 0 && !silences.has(nodeId) ? nodeId : [],
      ),
      canDrain: (nodeId) =>
        starvedGroup(
          topology,
          topology.ring.nodes.filter((node) => node.nodeId !== nodeId),
        ) === undefined,
      findings: [
        ...new Availability(control, topology, status.nodeId, silentNodeIds).findings,
        ...(surveyAnswer.reply ?? []),
      ],
      hot: hot.rows,
      big: big.rows,
      alerts: alerts.reply ?? [],
      reported: openProblems(summaries.replies),
    })
    const total = sumLoads(rows.map(({ load }) => load))
    return {
      nowMs: ports.clock.wallMs(),
      status,
      problems,
      nodes,
      served,
      moves: movesOf(topology),
      groups,
      regions: rows,
      total,
      siteLinks: siteLinks(summaries.replies.map(({ families = [] }) => ({ families }))),
    }
  }

  async history(caller: Caller, afterMs: number, regions: readonly string[]): Promise<History> {
    const lastStep = Math.floor((this.#node.ports.clock.wallMs() - RECORDING_DELAY_MS) / STEP_MS)
    const { replies, missing } = await this.#gather('history', caller, { afterMs, regions }, String(lastStep))
    const firstStep = Math.max(
      lastStep - HISTORY_STEPS + 1,
      Math.min(lastStep + 1, ...replies.map((reply) => reply.firstStep)),
    )
    const steps = Array.from({ length: lastStep - firstStep + 1 }, (_, offset) => {
      const step = firstStep + offset
      const loads = regions.map((_, region) => {
        const parts = replies
          .map((reply) => reply.loads[region]?.[step - reply.firstStep])
          .filter((part) => part !== undefined)
        return parts.length === 0 ? null : sumLoads(parts.map(unpackLoad))
      })
      return { atMs: step * STEP_MS, loads }
    })
    return { regions, steps, missing }
  }

  hot(caller: Caller): Promise<DashboardRoutes['hot']> {
    return this.#mergedRows('hot', caller, KEYS_MAX, mergedHotKeys)
  }

  big(caller: Caller): Promise<DashboardRoutes['big']> {
    return this.#mergedRows('big', caller, KEYS_MAX, mergedBigKeys)
  }

  slow(caller: Caller): Promise<DashboardRoutes['slow']> {
    return this.#mergedRows('slow', caller, ROWS_MAX, mergedSlowCalls)
  }

  clients(caller: Caller): Promise<DashboardRoutes['clients']> {
    return this.#mergedRows('clients', caller, ROWS_MAX, mergedClients)
  }

  /** Returns sizing advice for the regions with the most reads, in the order of their creation. */
  async advice(caller: Caller): Promise<DashboardRoutes['advice']> {
    const { regions } = await this.#admin.listRegions({})
    return this.#mergedRows('curves', caller, ADVISED_REGIONS_MAX, (replies) => {
      const adviceWithReads = regionAdvice(regions, replies).filter(({ reads }) => reads > 0)
      const busiest = adviceWithReads.toSorted((a, b) => b.reads - a.reads).slice(0, ADVISED_REGIONS_MAX)
      return adviceWithReads.filter((advice) => busiest.includes(advice))
    })
  }

  events(caller: Caller): Promise<DashboardRoutes['events']> {
    return this.#mergedRows('events', caller, ROWS_MAX, (replies) => {
      const filter = new ClusterEventFilter()
      return replies
        .flatMap(({ events }) => events)
        .sort((a, b) => a.timeMs - b.timeMs)
        .filter((event) => filter.isFirst(event))
        .sort((a, b) => b.lastMs - a.lastMs)
    })
  }

  async #mergedRows<Report extends keyof Reports, Row>(
    report: Report,
    caller: Caller,
    limit: number,
    merge: (replies: readonly Reports[Report][]) => readonly Row[],
  ): Promise<Rows<Row>> {
    const { replies, missing } = await this.#gather(report, caller)
    return { rows: merge(replies).slice(0, limit), missing }
  }

  /**
   * Asks all nodes for a report, reusing recent replies.
   * @param cacheKeySuffix a new value prevents the reuse of earlier replies
   */
  async #gather<Report extends keyof Reports>(
    report: Report,
    { identity, address }: Caller,
    query: Pick<ReportRequest, 'afterMs' | 'regions'> = {},
    cacheKeySuffix = '',
  ): Promise<GatheredReports<Reports[Report]>> {
    const { admin, callers, control } = this.#node
    const nodes = requireTopology(admin).nodes.filter(({ state }) => state !== 'gone')
    const fetchReport = async (nodeId: string): Promise<Reports[Report]> => {
      const request: ReportRequest = { report, token: callers.tokensOf(identity)().token, address, ...query }
      return control.calls.call(nodeId, topicOf(report), request, { timeoutMs: TIMEOUT_MS })
    }
    const answers = await Promise.all(
      nodes.map(async ({ nodeId }) => {
        const cacheKey = JSON.stringify([nodeId, report, query, cacheKeySuffix, identity.roles])
        return [
          nodeId,
          await this.#answerCache.get(cacheKey, REPORT_TTL_MS[report], () => fetchReport(nodeId)),
        ] as const
      }),
    )
    return {
      answers: new Map(answers),
      replies: answers.flatMap(([, { reply }]) => (reply === undefined ? [] : [reply])),
      missing: answers.flatMap(([nodeId, { reply }]) => (reply === undefined ? nodeId : [])),
    }
  }

  /** Why a node gave no answer, or undefined if it answered or its first call is still under way. */
  #silenceOf(topology: Topology, nodeId: string, answer: Answer<unknown> | undefined): Silence | undefined {
    if (answer?.error === undefined) return undefined
    if (answer.error.code === 'TIMEOUT') return 'stalled'
    // Any other error was sent by the node, so the node is not silent.
    if (answer.error.code !== 'UNAVAILABLE') return undefined
    const { control } = this.#node
    const nodeIndex = topology.nodes.findIndex((node) => node.nodeId === nodeId && node.state !== 'gone')
    const { reason = '' } = control.linkTo(nodeId, topology.nodes[nodeIndex]?.address)
    const isRefused = control.isProvenDead(nodeIndex) || /refused/i.test(reason)
    return topology.nodes[nodeIndex]?.state === 'failed' && !isRefused ? 'stalled' : 'unreachable'
  }
}
