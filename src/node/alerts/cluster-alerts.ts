/**
 * Evaluates the alerts of the cluster, and serves their admin calls. The coordinator asks every node for its
 * measurements (a reading) every two seconds, and compares them with the thresholds. So an alert fires once, however
 * many nodes it concerns.
 *
 * Each of these requests and replies also carries the list of firing alerts, with a version number, and a node adopts a
 * list that is newer than its own. Every node can therefore show the list, and a new coordinator neither fires an alert
 * again nor forgets to resolve it.
 */

import { isDeepStrictEqual } from 'node:util'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { oneOf } from '../../kernel/option-checks.ts'
import * as is from '../../kernel/shapes.ts'
import type { FamilyBuilder } from '../../observability/metric-families.ts'
import { ALERT_METRICS, type AlertRule, alertProblem, alertsOf } from '../../topology/alerts.ts'
import { isUp, type Topology } from '../../topology/topology.ts'
import type * as api from '../../wire/services/admin.ts'
import { commitChanges, requireTopology } from '../admin/topology-changes.ts'
import { reportEvent } from '../events/report.ts'
import { linksOf, SiteWatch } from '../events/site-watch.ts'
import type { VitalSigns } from '../events/vital-signs.ts'
import type { NodeContext } from '../node-context.ts'
import { AlertJudge, type AlertNotice } from './alert-judge.ts'
import { isReading, measurementOf, type Reading, RegionRates } from './readings.ts'
import type { Webhook } from './webhook.ts'

export const ALERTS_MS = 2000
const isFiringAlert = is.recordOf({ name: is.text, sinceMs: is.number, message: is.text })
const STATE = { version: is.count, firing: is.listOf(isFiringAlert) }
const TOPIC = { name: 'alerts', request: STATE, reply: { state: is.recordOf(STATE), reading: isReading } }
const TIMEOUT_MS = 1500

type FiringState = is.Shaped<typeof STATE>

export class ClusterAlerts implements Partial<api.AdminApi> {
  readonly #node: NodeContext
  readonly #vitals: VitalSigns
  readonly #configuredRules: readonly AlertRule[]
  readonly #webhook: Webhook | undefined
  readonly #judge = new AlertJudge()
  readonly #rates = new RegionRates()
  readonly #sites: SiteWatch
  #latestRates: Reading['regions'] = []
  #state: FiringState = { version: 0, firing: [] }
  #isEvaluating = false
  /** The last reading of each node that is up, by node id. */
  #readings: ReadonlyMap<string, Reading> = new Map()

  constructor(
    node: NodeContext,
    vitals: VitalSigns,
    configuredRules: readonly AlertRule[],
    webhook?: Webhook,
  ) {
    this.#node = node
    this.#vitals = vitals
    this.#configuredRules = configuredRules
    this.#webhook = webhook
    this.#sites = new SiteWatch(node.ports)
    node.control.calls.serve(TOPIC, async (state) => {
      this.#adoptIfNewer(state)
      const reading = {
        nodeId: node.options.nodeId,
        memory: node.memory.usedShare(node.dataPlane?.engine.reusableBytes),
        ...vitals.lags,
        regions: this.#latestRates,
        sites: this.#sites.recent,
      }
      return { state: this.#state, reading }
    })
  }

  /** To be called every ALERTS_MS. */
  tick(): void {
    const { control, dataPlane, options, ports } = this.#node
    if (dataPlane === undefined) return
    const { topology, counters } = dataPlane
    const counts = new Map(
      topology.regions.map(({ name, regionId }) => [name, { ...counters.counts(regionId) }]),
    )
    this.#latestRates = this.#rates.next(counts, ports.clock.monotonicMs())
    this.#sites.check(linksOf(dataPlane))
    if (control.coordinator !== options.nodeId || !this.#vitals.hasMajority) this.#judge.pause()
    else if (!this.#isEvaluating) {
      this.#isEvaluating = true
      this.#evaluate(topology)
        .catch((error: unknown) => ports.log.error('the alerts could not be evaluated', { error }))
        .finally(() => {
          this.#isEvaluating = false
        })
    }
  }

  metrics(families: FamilyBuilder): void {
    const { topology } = this.#node.control
    for (const { name: alert, firing } of topology === undefined ? [] : this.#views(topology))
      families.set('ringcache_alert_firing', Number(firing), { alert })
  }

  async listAlerts(): Promise<api.AlertsReply> {
    return { alerts: this.#views(requireTopology(this.#node.admin)) }
  }

  async setAlert({
    name,
    metric: metricName,
    threshold,
    forMs,
    region,
  }: api.AlertRuleMessage): Promise<api.AlertsReply> {
    const metric = oneOf(metricName, 'the metric of the alert', ALERT_METRICS)
    const rule = { name, metric, threshold, forMs, region, isEnabled: true }
    const problem = alertProblem(rule)
    if (problem !== undefined) throw invalidArgument(`the alert is invalid: ${problem}`)
    if (region !== '' && !requireTopology(this.#node.admin).regions.some((one) => one.name === region))
      throw new CacheError('UNKNOWN_REGION', `there is no region ${region}`)
    // A rule that equals the rule in cluster.yaml is not stored, so that the alert follows that file again.
    return this.#storeRule(
      name,
      this.#configuredRules.some((one) => isDeepStrictEqual(one, rule)) ? undefined : rule,
    )
  }

  async removeAlert({ name }: { readonly name: string }): Promise<api.AlertsReply> {
    const names = (await this.listAlerts()).alerts.map((one) => one.name)
    if (!names.includes(name))
      throw invalidArgument(`there is no alert ${name}; there are: ${names.join(', ')}`)
    const configuredRule = this.#configuredRules.find((one) => one.name === name && one.isEnabled)
    return this.#storeRule(name, configuredRule && { ...configuredRule, isEnabled: false })
  }

  /** Stores the rule in the topology. If `rule` is undefined, removes the stored rule with this name. */
  async #storeRule(name: string, rule: AlertRule | undefined): Promise<api.AlertsReply> {
    await commitChanges(this.#node.admin, (topology) => {
      if (
        isDeepStrictEqual(
          topology.alerts?.find((one) => one.name === name),
          rule,
        )
      )
        return []
      return [rule === undefined ? { kind: 'AlertDropped', name } : { kind: 'AlertSet', rule }]
    })
    return this.listAlerts()
  }

  #views(topology: Topology): api.AlertMessage[] {
    return alertsOf(this.#configuredRules, topology).map(({ isEnabled: _, ...rule }) => {
      const firingAlert = this.#state.firing.find(({ name }) => name === rule.name)
      const changed = topology.alerts?.some(({ name }) => name === rule.name) === true
      return { ...rule, changed, firing: firingAlert !== undefined, sinceMs: 0, message: '', ...firingAlert }
    })
  }

  async #evaluate(topology: Topology): Promise<void> {
    const { clock } = this.#node.ports
    const readings = await this.#pollNodes(topology)
    if (readings.length === 0) return
    const measurements = alertsOf(this.#configuredRules, topology).map(
      (rule) => [rule, measurementOf(rule, readings, topology)] as const,
    )
    const now = { monotonicMs: clock.monotonicMs(), wallMs: clock.wallMs() }
    const notices = this.#judge.judge(measurements, this.#state.firing, now)
    for (const notice of notices) this.#announce(notice)
    if (notices.length > 0) await this.#pollNodes(topology)
  }

  #announce(notice: AlertNotice): void {
    const { status, alert, sinceMs, message } = notice
    const { ports, options } = this.#node
    const isFiring = status === 'firing'
    const firing = this.#state.firing.filter(({ name }) => name !== alert)
    if (isFiring) firing.push({ name: alert, sinceMs, message })
    this.#state = { version: this.#state.version + 1, firing }
    const text = `the alert ${alert} ${isFiring ? 'fires' : 'is resolved'}: ${message}`
    reportEvent(ports, isFiring ? 'alert.fired' : 'alert.resolved', {
      message: text,
      details: { alert },
      cause: alert,
    })
    this.#webhook?.send({ cluster: options.clusterName, ...notice, text: `${options.clusterName}: ${text}` })
  }

  /**
   * Exchanges the firing alerts with all nodes, and returns their readings. For a node that does not answer in time,
   * its last reading is used, because an overloaded node must not vanish from the measurement.
   */
  async #pollNodes({ nodes }: Topology): Promise<Reading[]> {
    const pendingReadings = nodes
      .filter(({ state }) => isUp(state))
      .map(async ({ nodeId }) => {
        const reply = await this.#node.control.calls
          .call(nodeId, TOPIC, this.#state, { timeoutMs: TIMEOUT_MS })
          .catch(() => undefined)
        if (reply === undefined) return this.#readings.get(nodeId) ?? []
        this.#adoptIfNewer(reply.state)
        return reply.reading
      })
    const readings = (await Promise.all(pendingReadings)).flat()
    this.#readings = new Map(readings.map((reading) => [reading.nodeId, reading]))
    return readings
  }

  #adoptIfNewer(state: FiringState): void {
    if (state.version > this.#state.version) this.#state = state
  }
}
