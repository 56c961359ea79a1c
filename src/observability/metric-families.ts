/**
 * The metrics of a node at one moment, by family, and the counters that the node keeps here. Incrementing one is an
 * addition in a map, a few times a minute. Components on the hot path keep their own counts, which are read on request.
 */

import { type CounterName, METRICS, type MetricFacts, type MetricName } from './metrics.ts'

export type Labels = Readonly<Record<string, string>>

export interface MetricSample {
  /** Follows the name of a histogram: `_bucket`, `_sum` or `_count`. */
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

/** Most series of one counter; further ones are counted together. */
const SERIES_MAX = 200
const OTHER = 'other'

export class Counters {
  /** By counter and labels. */
  readonly #series = new Map<CounterName, Map<string, { labels: Labels; value: number }>>()

  add(name: CounterName, labels: Labels = {}, by = 1): void {
    const series = this.#series.get(name) ?? new Map()
    this.#series.set(name, series)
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

/** Collects samples and returns them in the order of the catalogue. */
export class FamilyBuilder {
  readonly #samples = new Map<MetricName, MetricSample[]>()

  set(name: MetricName, value: number, labels: Labels = {}): void {
    this.add(name, [{ labels, value }])
  }

  add(name: MetricName, added: readonly MetricSample[]): void {
    const samples = this.#samples.get(name) ?? []
    this.#samples.set(name, samples)
    samples.push(...added)
  }

  /** Adds all counters that are kept here. Series with known labels are included at 0. */
  addAll(counters: Counters, names: readonly CounterName[]): void {
    for (const name of names) {
      const counted = counters.of(name)
      for (const { labels, value } of counted) this.set(name, value, labels)
      for (const labels of known(METRICS[name]))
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

/** The labels of every possible series; empty when some label has no fixed set of values. */
function known({ labels }: MetricFacts): Labels[] {
  let all: Labels[] = [{}]
  for (const [label, values] of Object.entries(labels))
    all = all.flatMap((others) => values.map((value) => ({ ...others, [label]: value })))
  return all
}

function isSame(a: Labels, b: Labels): boolean {
  const labels = Object.entries(a)
  return labels.length === Object.keys(b).length && labels.every(([label, value]) => b[label] === value)
}
