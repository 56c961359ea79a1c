/** Alert rules. The topology record holds those that were set at run time; they replace configured ones of the same name. */

import { isName, NAME_ALLOWED } from '../kernel/ids.ts'
import { checked, choice, flag, float64, type Layout, list, struct, text, varint } from '../wire/layouts.ts'

/** Their positions are numbers in the record. */
export const ALERT_METRICS = [
  'memory',
  'evictionRate',
  'hitRatio',
  'replicationLag',
  'eventLoopLag',
  'nodesDown',
  'siteLag',
  'siteGaps',
  'siteConflicts',
  'siteDrops',
] as const
export type AlertMetric = (typeof ALERT_METRICS)[number]

export interface AlertRule {
  readonly name: string
  readonly metric: AlertMetric
  readonly threshold: number
  readonly forMs: number
  /** Empty: all regions together. */
  readonly region: string
  /** In the record, a rule that is not enabled hides a configured one. */
  readonly isEnabled: boolean
}

export type AlertChange =
  | { readonly kind: 'AlertSet'; readonly rule: AlertRule }
  | { readonly kind: 'AlertDropped'; readonly name: string }

export const ALERTS_MAX = 100
const FOR_MS_MAX = 86_400_000

export const ALERT_RULE: Layout<AlertRule> = checked(
  struct<AlertRule>({
    name: text(64),
    metric: choice(ALERT_METRICS, 'metric of an alert'),
    threshold: float64,
    forMs: varint,
    region: text(256),
    isEnabled: flag,
  }),
  (rule) => alertProblem(rule) === undefined,
  () => 'an alert is invalid',
)
export const ALERT_RULES: Layout<readonly AlertRule[]> = list(ALERT_RULE, 'alerts', ALERTS_MAX)

/** Why the rule is invalid, if it is. */
export function alertProblem({ name, metric, threshold, forMs, region }: AlertRule): string | undefined {
  if (!isName(name)) return `its name must have ${NAME_ALLOWED}`
  if (!(Number.isFinite(threshold) && threshold >= 0)) return 'its threshold must be a number from 0 on'
  if (threshold > 1 && (metric === 'memory' || metric === 'hitRatio'))
    return `the threshold of ${metric} is a fraction: write 0.9 for 90 %`
  if (!(Number.isInteger(forMs) && forMs >= 0 && forMs <= FOR_MS_MAX)) return 'its duration must be 0 to 1d'
  if (region !== '' && metric !== 'evictionRate' && metric !== 'hitRatio' && !metric.startsWith('site'))
    return 'only evictionRate, hitRatio and the metrics of sites can have a region'
  return undefined
}

/** The rules that apply. */
export function alertsOf(
  configured: readonly AlertRule[],
  { alerts = [] }: { readonly alerts?: readonly AlertRule[] },
): AlertRule[] {
  const byName = new Map([...configured, ...alerts].map((rule) => [rule.name, rule]))
  return [...byName.values()].filter(({ isEnabled }) => isEnabled)
}
