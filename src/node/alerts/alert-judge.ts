/**
 * Decides when alerts fire and resolve. An alert fires once its threshold has been breached continuously for the
 * `forMs` of its rule. It resolves once the value has stayed 5 % on the healthy side of the threshold for equally long.
 * This margin keeps a value that hovers at the threshold from firing repeatedly.
 */

import type { AlertRule } from '../../topology/alerts.ts'
import type { Measurement } from './readings.ts'

export interface FiringAlert {
  readonly name: string
  /** When the alert fired, by the wall clock. */
  readonly sinceMs: number
  readonly message: string
}

export interface AlertNotice {
  readonly status: 'firing' | 'resolved'
  readonly alert: string
  /** When the alert fired. With `alert` and `status` it identifies the notice. */
  readonly sinceMs: number
  readonly message: string
  /** The measured value. Both `value` and `threshold` are missing if the alert was removed. */
  readonly value?: number
  readonly threshold?: number
}

const RESOLVE_MARGIN = 0.05

export class AlertJudge {
  /** When each alert began to meet its condition for firing or resolving, in monotonic time, by alert name. */
  #pendingSinceMs = new Map<string, number>()

  /** Restarts all `forMs` periods. Call it when an evaluation is skipped, because a condition may lapse unnoticed. */
  pause(): void {
    this.#pendingSinceMs.clear()
  }

  judge(
    measurements: readonly (readonly [AlertRule, Measurement])[],
    firingAlerts: readonly FiringAlert[],
    now: { readonly monotonicMs: number; readonly wallMs: number },
  ): AlertNotice[] {
    const notices: AlertNotice[] = firingAlerts
      .filter(({ name }) => !measurements.some(([rule]) => rule.name === name))
      .map(({ name, sinceMs }) => ({
        status: 'resolved',
        alert: name,
        sinceMs,
        message: 'the alert was removed',
      }))
    const previousPending = this.#pendingSinceMs
    this.#pendingSinceMs = new Map()
    for (const [rule, { value, text: message }] of measurements) {
      const { name: alert, threshold, forMs } = rule
      const firingAlert = firingAlerts.find(({ name }) => name === alert)
      if (isBreached(rule, value, firingAlert ? RESOLVE_MARGIN : 0) === (firingAlert !== undefined)) continue
      const pendingSinceMs = previousPending.get(alert) ?? now.monotonicMs
      const sinceMs = firingAlert?.sinceMs ?? Math.floor(now.wallMs)
      if (now.monotonicMs - pendingSinceMs < forMs) this.#pendingSinceMs.set(alert, pendingSinceMs)
      else
        notices.push({
          status: firingAlert ? 'resolved' : 'firing',
          alert,
          sinceMs,
          message,
          value,
          threshold,
        })
    }
    return notices
  }
}

function isBreached({ metric, threshold }: AlertRule, value: number, margin: number): boolean {
  if (metric === 'hitRatio') return value < threshold + margin * (1 - threshold)
  return value > threshold * (metric === 'nodesDown' ? 1 : 1 - margin)
}
