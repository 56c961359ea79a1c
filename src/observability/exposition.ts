/** Formats metrics in the text format of Prometheus (https://prometheus.io/docs/instrumenting/exposition_formats/). */

import { escapeExceptNewlines } from '../kernel/text/one-line.ts'
import type { MetricFamily, MetricSample } from './metric-families.ts'

/** @param families the metric families. Their names must be distinct, and so must the series within each family. */
export function prometheusText(families: readonly MetricFamily[]): string {
  const blocks = families.map(({ name, type, help, samples }) =>
    [
      `# HELP ${name} ${escaped(help)}\n`,
      `# TYPE ${name} ${type}\n`,
      ...samples.map(
        (sample) => `${name}${sample.suffix ?? ''}${labelText(sample)} ${valueText(sample.value)}\n`,
      ),
    ].join(''),
  )
  return blocks.join('\n')
}

function labelText({ labels }: MetricSample): string {
  const pairs = Object.entries(labels).map(
    ([label, value]) => `${label}="${escaped(value).replaceAll('"', '\\"')}"`,
  )
  return pairs.length === 0 ? '' : `{${pairs.join(',')}}`
}

/**
 * Escapes text for the Prometheus format. The line feed is the only control character that the format can escape, so
 * other characters that could affect a terminal are replaced by visible text.
 */
function escaped(text: string): string {
  return escapeExceptNewlines(text).replaceAll('\\', '\\\\').replaceAll('\n', '\\n')
}

function valueText(value: number): string {
  return Math.abs(value) === Number.POSITIVE_INFINITY ? (value < 0 ? '-Inf' : '+Inf') : String(value)
}
