/** Lists and changes the alerts of a running cluster. */

import { invalidArgument } from '../kernel/errors.ts'
import { type Duration, isTemporalDuration, parseDurationMs } from '../kernel/units.ts'
import type { AlertMessage } from '../wire/services/admin.ts'
import { checkOptions } from './arguments.ts'
import type { AdminLink } from './link.ts'

export interface AlertChanges {
  readonly metric?:
    | 'memory'
    | 'evictionRate'
    | 'hitRatio'
    | 'replicationLag'
    | 'eventLoopLag'
    | 'nodesDown'
    | 'siteLag'
    | 'siteGaps'
    | 'siteConflicts'
    | 'siteDrops'
    | undefined
  /**
   * The value at which the alert fires. Give a fraction such as `0.9` or `'90%'` for memory and the hit ratio, and a
   * duration such as `'500ms'` for a lag. The other metrics take a number: entries per second, nodes, or a count per
   * minute.
   */
  readonly threshold?: number | string | Duration | undefined
  /**
   * The time for which the metric must breach the threshold before the alert fires, such as `'5m'`. The default is 0.
   */
  readonly for?: Duration | undefined
  /**
   * The region to watch, for `evictionRate`, `hitRatio` and the metrics of sites. By default, all regions are counted
   * together.
   */
  readonly region?: string | undefined
}

export class AdminAlerts {
  readonly #link: AdminLink

  constructor(link: AdminLink) {
    this.#link = link
  }

  /** Returns the alerts, and whether each alert is firing. Thresholds of lag metrics are in seconds. */
  async list(): Promise<readonly AlertMessage[]> {
    return (await this.#link.nodes.any().listAlerts({})).alerts
  }

  /**
   * Adds an alert, or changes the given settings of an existing alert. A new alert needs `metric` and `threshold`.
   * Returns all alerts.
   */
  async set(name: string, changes: AlertChanges): Promise<readonly AlertMessage[]> {
    checkOptions(changes ?? {}, ['metric', 'threshold', 'for', 'region'], 'alerts.set')
    const api = this.#link.nodes.any()
    const known = (await api.listAlerts({})).alerts.find((alert) => alert.name === name)
    const { metric = known?.metric, threshold: given, for: forMs = known?.forMs ?? 0, region } = changes ?? {}
    // Keep the existing threshold and region only if the metric is unchanged, because they are meaningless for another
    // metric.
    const same = known?.metric === metric ? known : undefined
    const threshold = given === undefined ? same?.threshold : thresholdOf(given, metric ?? '')
    if (metric === undefined || threshold === undefined)
      throw invalidArgument(`the alert ${name} needs a metric and a threshold, such as memory and 90%`)
    const rule = { name, metric, threshold, forMs: Math.round(parseDurationMs(forMs, 'for')) }
    return (await api.setAlert({ ...rule, region: region ?? same?.region ?? '' })).alerts
  }

  /** Removes an alert, and returns the remaining alerts. */
  async remove(name: string): Promise<readonly AlertMessage[]> {
    return (await this.#link.nodes.any().removeAlert({ name })).alerts
  }
}

function thresholdOf(given: number | string | Duration, metric: string): number {
  const text = String(given)
  if (metric.endsWith('Lag')) {
    // Require a unit, because a bare number would be ambiguous: other options use milliseconds, but `list` returns lag
    // thresholds in seconds.
    if (!isTemporalDuration(given) && !/[a-z]$/.test(text))
      throw invalidArgument(`threshold is ${text}; give a lag with its unit, such as 500ms`)
    return parseDurationMs(given, 'threshold') / 1000
  }
  const [, number, percent] = /^(\d+(?:\.\d+)?)\s*(%?)$/.exec(text) ?? []
  if (number === undefined || (percent && metric !== 'memory' && metric !== 'hitRatio'))
    throw invalidArgument(`threshold is ${text}; give a number or, for memory and hitRatio, a percentage`)
  return Number(number) / (percent ? 100 : 1)
}
