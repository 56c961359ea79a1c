/**
 * Decides when alerts fire and resolve. An alert fires once its threshold was passed for `forMs` without a break. It
 * resolves once the figure was 5 % on the good side for as long, so a figure that hovers at the threshold fires once.
 */

import type { AlertRule } from '../../topology/alerts.ts'
import type { Figure } from './readings.ts'

export interface Firing {
  readonly name: string
  /** Wall clock. */
  readonly sinceMs: number
  readonly message: string
}

export interface AlertNotice {
  readonly status: 'firing' | 'resolved'
  readonly alert: string
  /** When the alert fired. With `alert` and `status` it identifies the notice. */
  readonly sinceMs: number
  readonly message: string
  /** Missing if the alert was removed. */
  readonly value?: number
  readonly threshold?: number
}

const MARGIN = 0.05

export class AlertJudge {
  /** Since when each alert has been on the way to its other state. Monotonic. */
  #turningMs = new Map<string, number>()

  /** Forgets what was observed, because there was a gap. */
  pause(): void {
    this.#turningMs.clear()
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
    const before = this.#turningMs
    this.#turningMs = new Map()
    for (const [rule, { value, text: message }] of figures) {
      const { name: alert, threshold, forMs } = rule
      const fires = firing.find(({ name }) => name === alert)
      if (isPassed(rule, value, fires ? MARGIN : 0) === (fires !== undefined)) continue
      const turningMs = before.get(alert) ?? now.monotonicMs
      const sinceMs = fires?.sinceMs ?? Math.floor(now.wallMs)
      if (now.monotonicMs - turningMs < forMs) this.#turningMs.set(alert, turningMs)
      else notices.push({ status: fires ? 'resolved' : 'firing', alert, sinceMs, message, value, threshold })
    }
    return notices
  }
}

function isPassed({ metric, threshold }: AlertRule, value: number, margin: number): boolean {
  if (metric === 'hitRatio') return value < threshold + margin * (1 - threshold)
  return value > threshold * (metric === 'nodesDown' ? 1 : 1 - margin)
}
