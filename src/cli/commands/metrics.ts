/** `ringcache metrics show`: the metrics of one or all nodes, in the text format of Prometheus. */

import { prometheusText } from '../../observability/exposition.ts'
import type { MetricFamily } from '../../observability/metric-families.ts'
import { Command } from '../command.ts'
import { ClusterCommand, type SharedOptions } from '../connection/connection.ts'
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
    .clientAction(async (admin, options: MetricOptions) => {
      const { families, missing } = await admin.getMetricFamilies({ node: options.node })
      const text = prometheusText(families as readonly MetricFamily[])
      print(options, { families, missing }, () => text.trimEnd())
      for (const silent of missing) report(silenceText(silent))
      if (missing.length > 0) process.exitCode = EXIT.unreachable
    })
}
