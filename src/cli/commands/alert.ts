/** `ringcache alert`: lists and changes the alerts of a running cluster. */

import type { AlertChanges } from '../../admin/alerts.ts'
import { typedDuration } from '../../kernel/text/unit-text.ts'
import type { AlertMessage } from '../../wire/services/admin.ts'
import { timeToLive } from '../arguments/quantities.ts'
import { Command } from '../command.ts'
import { ClusterCommand, type SharedOptions } from '../connection/connection.ts'
import { print, timeText } from '../terminal/output.ts'
import { table } from '../terminal/table.ts'

export function alertCommand(): Command {
  return new Command('alert')
    .description('List, set and remove alerts.')
    .addCommand(listCommand())
    .addCommand(setCommand())
    .addCommand(removeCommand())
}

function listCommand(): Command {
  return new ClusterCommand('list')
    .description('List the alerts, and whether they fire.')
    .clientAction(async (admin, options) => show(options, await admin.alerts.list()))
}

function setCommand(): Command {
  return new ClusterCommand('set')
    .description('Add or change an alert. Settings that you omit keep their values.')
    .example('cold --metric hitRatio --threshold 0.8 --for 5m')
    .argument('<name>', 'name of the alert')
    .option(
      '--metric <name>',
      'memory, evictionRate, hitRatio, replicationLag, eventLoopLag, nodesDown, siteLag, siteGaps, siteConflicts or siteDrops',
    )
    .option('--threshold <value>', 'a percentage, a lag such as 500ms, evictions per second, or a count')
    .option('--for <duration>', 'how long the threshold must be passed, such as 5m, or 0', timeToLive)
    .option('--region <name>', 'watch only this region, for evictionRate, hitRatio and the metrics of sites')
    .clientAction(async (admin, options: SharedOptions & AlertChanges, name: string) => {
      const { metric, threshold, region } = options
      show(options, await admin.alerts.set(name, { metric, threshold, for: options.for, region }))
    })
}

function removeCommand(): Command {
  return new ClusterCommand('remove')
    .description('Remove an alert.')
    .example('cold')
    .argument('<name>', 'name of the alert')
    .clientAction(async (admin, options, name: string) => show(options, await admin.alerts.remove(name)))
}

function show(options: SharedOptions, alerts: readonly AlertMessage[]): void {
  const rows = alerts.map((alert) => [
    alert.name,
    alert.metric,
    thresholdText(alert),
    typedDuration(alert.forMs),
    alert.region || 'all',
    alert.firing ? `firing since ${timeText(alert.sinceMs)}: ${alert.message}` : 'ok',
  ])
  print(options, alerts, () =>
    rows.length === 0
      ? 'there are no alerts'
      : table(['ALERT', 'METRIC', 'THRESHOLD', 'FOR', { title: 'REGION', usual: 'all' }, 'STATE'], rows),
  )
}

function thresholdText({ metric, threshold }: AlertMessage): string {
  if (metric.endsWith('Lag')) return typedDuration(Math.round(1000 * threshold))
  return metric === 'memory' || metric === 'hitRatio'
    ? `${Math.round(1000 * threshold) / 10}%`
    : String(threshold)
}
