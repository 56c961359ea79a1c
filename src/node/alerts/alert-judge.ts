/**
 * Decides when alerts fire and resolve. An alert fires once its threshold was passed for `forMs` without a break. It
 * resolves once the measured value has been 5 % clear of the threshold for the same time, so a value that hovers at the
 * threshold fires once.
 */

import type { AlertRule } from '../../topology/alerts.ts'
import type { Figure } from './readings.ts'

export interface Firing {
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
  /** The measured value. It and `threshold` are missing if the alert was removed. */
  readonly value?: number
  readonly threshold?: number
}

const MARGIN = 0.05

export class AlertJudge {
  /** For each alert that is about to fire or resolve, the monotonic time since which the condition for that holds. */
  #pendingSinceMs = new Map<string, number>()

  /** Restarts all `forMs` periods. Call it when evaluations are skipped, because a condition may not hold meanwhile. */
  pause(): void {
    this.#pendingSinceMs.clear()
  }

  judge(
    figures: readonly (readonly [AlertRule, Figure])[],
    firing: readonly Firing[],
    now: { readonly monotonicMs: number; readonly wallMs: number },
  ): AlertNotice[] {
    const notices: AlertNotice[] = firing
      .filter(({ name }) => !figures.some(([rule]) => rule.name === name))
      .map(({ name, sinceMs }) => ({
        status: 'resolved',
        alert: name,
        sinceMs,
        message: 'the alert was removed',
      }))
    const before = this.#pendingSinceMs
    this.#pendingSinceMs = new Map()
    for (const [rule, { value, text: message }] of figures) {
      const { name: alert, threshold, forMs } = rule
      const fires = firing.find(({ name }) => name === alert)
      if (isBreached(rule, value, fires ? MARGIN : 0) === (fires !== undefined)) continue
      const pendingSinceMs = before.get(alert) ?? now.monotonicMs
      const sinceMs = fires?.sinceMs ?? Math.floor(now.wallMs)
      if (now.monotonicMs - pendingSinceMs < forMs) this.#pendingSinceMs.set(alert, pendingSinceMs)
      else notices.push({ status: fires ? 'resolved' : 'firing', alert, sinceMs, message, value, threshold })
    }
    return notices
  }
}

function isBreached({ metric, threshold }: AlertRule, value: number, margin: number): boolean {
  if (metric === 'hitRatio') return value < threshold + margin * (1 - threshold)
  return value > threshold * (metric === 'nodesDown' ? 1 : 1 - margin)
}
