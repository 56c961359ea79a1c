/** The section `alerts` of cluster.yaml, and the alerts that every cluster has. */

import {
  ALERT_METRICS,
  ALERTS_MAX,
  type AlertMetric,
  type AlertRule,
  alertProblem,
} from '../topology/alerts.ts'
import { choice, duration, flag, type Kind, name, orNone, share } from './kinds.ts'
import { inherited, named, option, type Schema, section } from './option.ts'
import type { Problem } from './problems.ts'

interface RuleOptions {
  metric?: AlertMetric | undefined
  threshold?: number | undefined
  for?: number | undefined
  region?: string | undefined
  enabled?: boolean
}

export interface AlertsSection {
  webhook?: string | undefined
  rules: Record<string, RuleOptions>
}

export interface AlertsConfig {
  /** The webhook's URL. Treat the URL as a secret, because many services put a token into its path. */
  readonly webhook: string | undefined
  readonly rules: readonly AlertRule[]
}

/**
 * The default alert of each metric, which has the same name as the metric. The memory threshold is set so that a backup
 * does not trigger the alert: a full cache uses 90 % of its memory limit, and a backup adds up to 4 %.
 */
const DEFAULTS: Readonly<Record<AlertMetric, Pick<AlertRule, 'threshold' | 'forMs'>>> = {
  memory: { threshold: 0.95, forMs: 30_000 },
  evictionRate: { threshold: 1000, forMs: 60_000 },
  hitRatio: { threshold: 0.5, forMs: 600_000 },
  replicationLag: { threshold: 0.5, forMs: 60_000 },
  eventLoopLag: { threshold: 0.25, forMs: 60_000 },
  nodesDown: { threshold: 0, forMs: 30_000 },
  siteLag: { threshold: 10, forMs: 30_000 },
  siteGaps: { threshold: 0, forMs: 0 },
  siteConflicts: { threshold: 1000, forMs: 300_000 },
  siteDrops: { threshold: 1000, forMs: 300_000 },
}

const webhook: Kind<string> = {
  allowed: 'an http:// or https:// URL',
  text: true,
  isSecret: true,
  parse: (value) =>
    typeof value === 'string' && /^https?:\/\//.test(value) && URL.canParse(value) ? value : undefined,
}

const rule = section({
  metric: inherited(choice(...ALERT_METRICS), {
    description: 'The figure that the alert watches. Each of them has a default alert of the same name.',
    otherwise: 'the name of the alert',
  }),
  threshold: inherited(share(0, 1_000_000_000), {
    description:
      'The alert fires above this value, and for `hitRatio` below it. It is a fraction for `memory` and `hitRatio`, entries per second for `evictionRate`, seconds for the lags, and a count in the last minute for `siteGaps`, `siteConflicts` and `siteDrops`.',
    otherwise: 'that of the default alert',
  }),
  for: inherited(orNone(duration('1s', '1d')), {
    description: 'How long the threshold must be passed until the alert fires, and kept until it resolves.',
    otherwise: 'that of the default alert',
  }),
  region: inherited(name, {
    description: 'The region that `evictionRate`, `hitRatio` or a metric of sites is measured in.',
    otherwise: 'all regions together',
  }),
  enabled: option(flag, { description: 'Whether the alert is evaluated.', default: true }),
})

export const alertsSchema: Schema<AlertsSection> = section({
  webhook: inherited(webhook, {
    description: 'The URL that receives a POST when an alert fires or resolves. Logs show only its host.',
    otherwise: 'none',
  }),
  rules: named(rule),
})

export function alertsConfigOf({ webhook, rules }: AlertsSection): AlertsConfig {
  const names = new Set([...ALERT_METRICS, ...Object.keys(rules)])
  return { webhook, rules: [...names].flatMap((one) => ruleOf(one, rules[one] ?? {}) ?? []) }
}

export function alertContradictions({ rules }: AlertsSection): Problem[] {
  const entries = Object.entries(rules)
  if (entries.length > ALERTS_MAX)
    return [{ path: ['alerts', 'rules'], message: ` has more than ${ALERTS_MAX} entries` }]
  return entries.flatMap(([one, options]) => {
    const found = ruleOf(one, options)
    const problem = found ? alertProblem(found) : `it needs a metric, one of ${ALERT_METRICS.join(', ')}`
    return problem === undefined
      ? []
      : [{ path: ['alerts', 'rules', one], message: ` is invalid: ${problem}` }]
  })
}

/**
 * Builds an alert rule with its defaults. Returns undefined if neither the options nor the alert's name specify a
 * metric.
 */
function ruleOf(name: string, options: RuleOptions): AlertRule | undefined {
  const metric = options.metric ?? ALERT_METRICS.find((one) => one === name)
  if (metric === undefined) return undefined
  const { threshold = DEFAULTS[metric].threshold, for: forMs = DEFAULTS[metric].forMs } = options
  return { name, metric, threshold, forMs, region: options.region ?? '', isEnabled: options.enabled ?? true }
}
