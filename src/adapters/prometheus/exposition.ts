/** Formats metrics in the text format of Prometheus (https://prometheus.io/docs/instrumenting/exposition_formats/). */

import { onItsLines } from '../../kernel/one-line.ts'
import type { MetricFamily, MetricSample } from '../../observability/metric-families.ts'

/** @param families with distinct names, each with distinct series */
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

/** The format knows an escape for line feeds only. Others that act on a terminal are shown as text. */
function escaped(text: string): string {
  return onItsLines(text).replaceAll('\\', '\\\\').replaceAll('\n', '\\n')
}

function valueText(value: number): string {
  return Math.abs(value) === Number.POSITIVE_INFINITY ? (value < 0 ? '-Inf' : '+Inf') : String(value)
}
