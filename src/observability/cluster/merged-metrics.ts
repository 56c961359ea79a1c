/** Merges the metrics of several nodes into one list of families; each sample is labelled with its node. */

import type { GetMetricsReply, MetricFamilyMessage } from '../../wire/services/admin.ts'

export function mergedMetrics(replies: readonly GetMetricsReply[]): readonly MetricFamilyMessage[] {
  const merged = new Map<string, MetricFamilyMessage>()
  const inOrder = [...replies].sort((a, b) => (a.nodeId < b.nodeId ? -1 : 1))
  for (const { nodeId, families } of inOrder) {
    for (const family of families) {
      const samples = family.samples.map((sample) => ({
        ...sample,
        labels: { node: nodeId, ...sample.labels },
      }))
      const known = merged.get(family.name)
      merged.set(family.name, { ...family, samples: [...(known?.samples ?? []), ...samples] })
    }
  }
  return [...merged.values()]
}
