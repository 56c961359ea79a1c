/** `ringcache metrics show`: the metrics of one or all nodes, in the text format of Prometheus. */

import { prometheusText } from '../../adapters/prometheus/exposition.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import { mergedMetrics } from '../../observability/cluster/merged-metrics.ts'
import type { MetricFamily } from '../../observability/metric-families.ts'
import { Command } from '../command.ts'
import { ClusterCommand, type SharedOptions, withEveryNode } from '../connection/connection.ts'
import { EXIT } from '../exit-codes.ts'
import { print, report, silenceText } from '../terminal/output.ts'

interface MetricOptions extends SharedOptions {
  readonly node?: string
}

export function metricsCommand(): Command {
  return new Command('metrics').description('Show the metrics of the nodes.').addCommand(showCommand())
}

function showCommand(): Command {
  return new ClusterCommand('show')
    .description(
      'Print the metrics of all nodes in the Prometheus text format. Each sample has a `node` label.',
    )
    .example('--node node1')
    .option('--node <id>', 'show only this node')
    .action(async (options: MetricOptions) => {
      await withEveryNode(options, async (nodes) => {
        const known = await nodes.find()
        const { node } = options
        if (node !== undefined && !known.some(({ nodeId }) => nodeId === node))
          throw invalidArgument(
            `there is no node ${node}; use one of ${known.map(({ nodeId, address }) => nodeId || address).join(', ')}`,
          )
        const { answers, missing } = await nodes.ask('getMetrics', ({ nodeId }) =>
          node === undefined || nodeId === node ? {} : undefined,
        )
        const families = mergedMetrics(answers)
        const text = prometheusText(families as readonly MetricFamily[])
        print(options, { families, missing }, () => text.trimEnd())
        for (const silent of missing) report(silenceText(silent))
        if (missing.length > 0) process.exitCode = EXIT.unreachable
      })
    })
}
