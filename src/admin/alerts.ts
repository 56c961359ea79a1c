/** Lists and changes the alerts of a running cluster. */

import { invalidArgument } from '../kernel/errors.ts'
import { type Duration, parseDurationMs } from '../kernel/units.ts'
import type { AlertMessage } from '../wire/admin.ts'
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
  /** `0.9` or `'90%'` for memory and the hit ratio, `'500ms'` for a lag, and else entries per second, nodes, or a count per minute. */
  readonly threshold?: number | string | undefined
  /** How long the threshold must be passed until the alert fires, such as `'5m'`. Default 0. */
  readonly for?: Duration | undefined
  /** For `evictionRate` and `hitRatio`. Default: all regions together. */
  readonly region?: string | undefined
}

export class AdminAlerts {
  readonly #link: AdminLink

  constructor(link: AdminLink) {
    this.#link = link
  }

  /** The alerts, and whether they fire. Thresholds of lags are in seconds. */
  async list(): Promise<readonly AlertMessage[]> {
    return (await this.#link.nodes.any().listAlerts({})).alerts
  }

  /** Adds an alert, which needs `metric` and `threshold`, or changes what is given of an existing one. Returns all. */
  async set(name: string, changes: AlertChanges): Promise<readonly AlertMessage[]> {
    checkOptions(changes ?? {}, ['metric', 'threshold', 'for', 'region'], 'alerts.set')
    const api = this.#link.nodes.any()
    const known = (await api.listAlerts({})).alerts.find((alert) => alert.name === name)
    const { metric = known?.metric, threshold: given, for: forMs = known?.forMs ?? 0, region } = changes ?? {}
    // The threshold and the region of another metric mean nothing.
    const same = known?.metric === metric ? known : undefined
    const threshold = given === undefined ? same?.threshold : thresholdOf(given, metric ?? '')
    if (metric === undefined || threshold === undefined)
      throw invalidArgument(`the alert ${name} needs a metric and a threshold, such as memory and 90%`)
    const rule = { name, metric, threshold, forMs: Math.round(parseDurationMs(forMs, 'for')) }
    return (await api.setAlert({ ...rule, region: region ?? same?.region ?? '' })).alerts
  }

  /** Returns the alerts that are left. */
  async remove(name: string): Promise<readonly AlertMessage[]> {
    return (await this.#link.nodes.any().removeAlert({ name })).alerts
  }
}

function thresholdOf(given: number | string, metric: string): number {
  const text = String(given)
  if (metric.endsWith('Lag')) {
    // A bare number could be milliseconds, as elsewhere, or seconds, as in the list.
    if (!/[a-z]$/.test(text))
      throw invalidArgument(`threshold is ${text}; give a lag with its unit, such as 500ms`)
    return parseDurationMs(text, 'threshold') / 1000
  }
  const [, number, percent] = /^(\d+(?:\.\d+)?)\s*(%?)$/.exec(text) ?? []
  if (number === undefined || (percent && metric !== 'memory' && metric !== 'hitRatio'))
    throw invalidArgument(`threshold is ${text}; give a number or, for memory and hitRatio, a percentage`)
  return Number(number) / (percent ? 100 : 1)
}
