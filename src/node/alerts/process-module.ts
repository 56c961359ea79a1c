/** Watches the node and its cluster: vital signs, events and alerts, all on one timer. */

import { postJson } from '../../adapters/http/post-json.ts'
import { everyAligned, type Timer } from '../../kernel/scheduler.ts'
import { LAST_STOP_TOPIC, orderlyStops } from '../events/last-stop.ts'
import { TopologyEvents } from '../events/topology-events.ts'
import { VITALS_MS, VitalSigns } from '../events/vital-signs.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'
import type { ProcessContext } from '../process/process-context.ts'
import { ALERTS_MS, ClusterAlerts } from './cluster-alerts.ts'
import { Webhook } from './webhook.ts'

export function monitoringModule(node: NodeContext, { config, admin, lastStop }: ProcessContext): NodeModule {
  const { webhook: url, rules } = config.alerts
  const vitals = new VitalSigns(node)
  const events = new TopologyEvents(node.ports, () => orderlyStops(node))
  const webhook = url === undefined ? undefined : new Webhook(url, { ...node.ports, post: postJson })
  const alerts = new ClusterAlerts(node, vitals, rules, webhook)
  let timer: Timer | undefined
  let ticks = 0
  return {
    start() {
      admin.register(alerts)
      node.control.calls.serve(LAST_STOP_TOPIC, async () => lastStop())
      timer = everyAligned(node.ports.scheduler, VITALS_MS, () => {
        ticks++
        if (ticks % (1000 / VITALS_MS) === 0) events.tick()
        if (ticks % (ALERTS_MS / VITALS_MS) === 0) alerts.tick()
        vitals.check()
      })
    },
    onTopology: (topology, self) => events.adopted(topology, self),
    metrics(families) {
      for (const part of [vitals, events, alerts]) part.metrics(families)
    },
    drain: () => timer?.cancel(),
    close: () => webhook?.close(),
  }
}
