/** Applies changes of alert rules to the topology record. */

import { ALERTS_MAX, type AlertChange } from './alerts.ts'
import { type ChangeOutcome, refuse } from './outcome.ts'
import type { Topology } from './topology.ts'

export function applyToAlerts(topology: Topology, change: AlertChange): ChangeOutcome {
  const { alerts: before = [], ...others } = topology
  const name = change.kind === 'AlertSet' ? change.rule.name : change.name
  const alerts = before.filter((rule) => rule.name !== name)
  if (change.kind === 'AlertSet') alerts.push(change.rule)
  else if (alerts.length === before.length) return refuse(`there is no alert ${name}`)
  if (alerts.length > ALERTS_MAX) return refuse(`at most ${ALERTS_MAX} alerts can be set: remove some`)
  return alerts.length === 0 ? others : { ...others, alerts }
}
