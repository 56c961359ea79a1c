/**
 * Proposes the initial security settings of a cluster. The first is the key for the tokens with which nodes vouch for
 * callers. The second is the configured access rules, if the topology has no rules yet. They are also recorded as applied.
 * Several nodes may propose these
 * settings at once, and the first commit wins.
 */

import { randomHex } from '../../kernel/random.ts'
import type { TopologyChange } from '../../topology/changes.ts'
import type { Topology } from '../../topology/topology.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'

const KEY_HEX_DIGITS = 64

export function securityFounderModule(node: NodeContext): NodeModule {
  let isProposing = false
  let newestTopology: Topology
  const onTopology = (topology: Topology): void => {
    newestTopology = topology
    const change = isProposing ? undefined : nextInitialChange(node, topology)
    if (change === undefined) return
    isProposing = true
    void node.control.submit(change).finally(() => {
      isProposing = false
      // A topology that arrived during the proposal was skipped. Check it now, because another setting may be missing.
      if (newestTopology !== topology) onTopology(newestTopology)
    })
  }
  return { onTopology }
}

function nextInitialChange(
  { callers, options, ports }: NodeContext,
  topology: Topology,
): TopologyChange | undefined {
  // Without authenticated callers, rules would lock everybody out.
  if (!callers.requiresAuthentication) return undefined
  if (topology.security?.callerKey === undefined)
    return { kind: 'CallerKeyMade', key: randomHex(ports.random, KEY_HEX_DIGITS) }
  const { access: rules = [] } = options
  if (rules.length === 0 || topology.security.rules.length > 0) return undefined
  if (topology.security.appliedRules === undefined) return { kind: 'AppliedRulesRecorded', versions: [rules] }
  return { kind: 'AccessRulesChanged', expected: [], rules }
}
