/**
 * Builds a snapshot of a node's metrics, grouped by family, and stores the counters of rare events. Each increment
 * updates a map, which is cheap enough for a few events per minute. Components on the hot path keep their own counters
 * instead, which are read when metrics are requested.
 */

import { type CounterName, METRICS, type MetricFacts, type MetricName } from './metrics.ts'

export type Labels = Readonly<Record<string, string>>

export interface MetricSample {
  /** The suffix that is appended to a histogram's name: `_bucket`, `_sum` or `_count`. */
  readonly suffix?: string
  readonly labels: Labels
  readonly value: number
}

export interface MetricFamily {
  readonly name: string
  readonly type: MetricFacts['type']
  readonly help: string
  readonly samples: readonly MetricSample[]
}

/** The maximum number of series per counter. Further label combinations share one series, labelled `other`. */
const SERIES_MAX = 200
const OTHER = 'other'

export class Counters {
  /** The series, indexed by counter name and then by the labels as JSON. */
  readonly #series = new Map<CounterName, Map<string, { labels: Labels; value: number }>>()

  add(name: CounterName, labels: Labels = {}, by = 1): void {
    const series = this.#series.getOrInsertComputed(name, () => new Map())
    let key = JSON.stringify(labels)
    let kept = labels
    if (!series.has(key) && series.size >= SERIES_MAX) {
      kept = Object.fromEntries(Object.keys(labels).map((label) => [label, OTHER]))
      key = OTHER
    }
    series.set(key, { labels: kept, value: (series.get(key)?.value ?? 0) + by })
  }

  of(name: CounterName): readonly MetricSample[] {
    return [...(this.#series.get(name)?.values() ?? [])]
  }
}

/** Collects samples, and returns them as families in the order of `METRICS`. */
export class FamilyBuilder {
  readonly #samples = new Map<MetricName, MetricSample[]>()

  set(name: MetricName, value: number, labels: Labels = {}): void {
    this.add(name, [{ labels, value }])
  }

  add(name: MetricName, added: readonly MetricSample[]): void {
    const samples = this.#samples.getOrInsert(name, [])
    samples.push(...added)
  }

  /** Adds the samples of the named counters. Series with predefined labels are included even if their value is 0. */
  addAll(counters: Counters, names: readonly CounterName[]): void {
    for (const name of names) {
      const counted = counters.of(name)
      for (const { labels, value } of counted) this.set(name, value, labels)
      for (const labels of predefinedLabelSets(METRICS[name]))
        if (!counted.some((sample) => isSame(sample.labels, labels))) this.set(name, 0, labels)
    }
  }

  families(): readonly MetricFamily[] {
    return Object.entries(METRICS).flatMap(([name, { type, help }]) => {
      const samples = this.#samples.get(name as MetricName)
      return samples === undefined ? [] : [{ name, type, help, samples }]
    })
  }
}

/**
 * Returns every possible combination of the metric's label values. Returns an empty list if any label has no fixed set
 * of values.
 */
function predefinedLabelSets({ labels }: MetricFacts): Labels[] {
  let all: Labels[] = [{}]
  for (const [label, values] of Object.entries(labels))
    all = all.flatMap((others) => values.map((value) => ({ ...others, [label]: value })))
  return all
}

function isSame(a: Labels, b: Labels): boolean {
  const labels = Object.entries(a)
  return labels.length === Object.keys(b).length && labels.every(([label, value]) => b[label] === value)
}
