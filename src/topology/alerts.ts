/**
 * Defines alert rules. Rules that were set at run time are stored in the topology record, and override configured rules
 * of the same name.
 */

import { isName, NAME_ALLOWED } from '../kernel/ids.ts'
import { checked, choice, flag, float64, type Layout, list, struct, text, varint } from '../wire/layouts.ts'

/**
 * The metrics that an alert can watch. The topology record stores the index in this list, so the order must not change.
 */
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
  /** The region to watch. An empty string means all regions combined. */
  readonly region: string
  /**
   * Whether the rule is active. A disabled rule in the topology record suppresses the configured rule of the same name.
   */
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

/** Returns the reason why the rule is invalid, or undefined if it is valid. */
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

/** Returns the enabled alert rules. Rules from the topology record override configured rules of the same name. */
export function alertsOf(
  configured: readonly AlertRule[],
  { alerts = [] }: { readonly alerts?: readonly AlertRule[] },
): AlertRule[] {
  const byName = new Map([...configured, ...alerts].map((rule) => [rule.name, rule]))
  return [...byName.values()].filter(({ isEnabled }) => isEnabled)
}
