/**
 * Applies named changes to a topology record. Pure and deterministic: the same changes applied to the same record give
 * the same record, byte for byte. So voters need to agree on the changes only.
 *
 * A change whose expectations do not hold is refused and leaves the record unchanged. A change of several partitions
 * applies to those where its expectations hold, and is refused if there are none.
 */

import type { Epoch } from '../kernel/ids.ts'
import type { BrokenRules } from '../kernel/rule-switch.ts'
import { applyToAlerts } from './apply-alerts.ts'
import { applyToCluster, type ClusterChange } from './apply-cluster.ts'
import { applyToJobs, type JobChange } from './apply-jobs.ts'
import { applyToNodes, type NodeChange } from './apply-nodes.ts'
import { applyToPartitions, type SetChange } from './apply-partitions.ts'
import { applyToSecurity } from './apply-security.ts'
import { applyToSites } from './apply-sites.ts'
import type { TopologyChange } from './changes.ts'
import { levelOf, levelOfChange } from './feature-levels/features.ts'
import { applyToKept, withoutStartedOver } from './kept-partitions.ts'
import { type ChangeOutcome, isRefused, type Refused, refuse } from './outcome.ts'
import type { SecurityChange } from './security-record.ts'
import type { Topology } from './topology.ts'
import { lacksValidSet } from './validity.ts'

export { isRefused } from './outcome.ts'

type Recovered = Extract<TopologyChange, { readonly kind: 'Recovered' }>

/** The result of a commit: the new record, and the outcome of each change. */
export interface Applied {
  /** One epoch later, or the given record itself if nothing applied. */
  readonly topology: Topology
  /** How many of the changes applied. A commit in which none applies must not be proposed. */
  readonly applied: number
  /** Why each change was refused, by its index in the list. Undefined for a change that applied. */
  readonly refused: readonly (string | undefined)[]
}

/**
 * The record after one change, with the same epoch: `applyAll` raises it.
 * @param broken rules of the protocol that a test breaks
 */
export function applyChange(
  topology: Topology,
  transform: TopologyChange,
  broken?: BrokenRules,
): ChangeOutcome {
  // Only the change that raises the level may come before the level is reached.
  if (transform.kind !== 'LevelRaised' && levelOfChange(transform) > levelOf(topology))
    return refuse(`${transform.kind} waits for feature level ${levelOfChange(transform)}`)
  switch (transform.kind) {
    case 'NodeJoined':
    case 'NodeRestarted':
    case 'NodeFailed':
    case 'NodeLeaving':
    case 'NodeRemoved':
      return applyToNodes(topology, transform satisfies NodeChange, broken)
    case 'LearnerAdded':
    case 'LearnerDropped':
    case 'LearnerPromoted':
    case 'InSyncShrunk':
    case 'SilentRemoved':
    case 'PrimaryMoved':
    case 'ReplicaRemoved':
    case 'Settled':
      return applyToPartitions(topology, transform satisfies SetChange, broken)
    case 'Recovered': {
      const outcome = applyToPartitions(topology, transform, broken)
      return isRefused(outcome) ? outcome : withoutStartedOver(topology, outcome)
    }
    case 'PartitionsKept':
    case 'WaitEnded':
      return applyToKept(topology, transform)
    case 'JobDefined':
    case 'JobAltered':
    case 'JobDropped':
    case 'JobClaimed':
    case 'JobStarted':
    case 'JobTaken':
    case 'JobCancelled':
    case 'JobEnded':
    case 'JobMissed':
      return applyToJobs(topology, transform satisfies JobChange)
    case 'AccessRulesChanged':
    case 'CredentialRevoked':
    case 'CredentialRestored':
    case 'CallerKeyMade':
      return applyToSecurity(topology, transform satisfies SecurityChange)
    case 'AlertSet':
    case 'AlertDropped':
      return applyToAlerts(topology, transform)
    case 'SitesChanged':
    case 'RegionRenumbered':
      return applyToSites(topology, transform)
    default:
      return applyToCluster(topology, transform satisfies ClusterChange)
  }
}

/**
 * Applies the changes in order and raises the epoch by one if any applied. Only one voter changes per commit. A
 * partition is recovered only if it lacked a valid set before the first of the changes too: the proposer of the
 * recovery may not have known the other changes, and a partition that only now lost its set must first wait for its
 * members.
 */
export function applyAll(
  topology: Topology,
  transforms: readonly TopologyChange[],
  broken?: BrokenRules,
): Applied {
  let at = topology
  let votersChanged = false
  const refused: (string | undefined)[] = []
  for (const transform of transforms) {
    const changesVoters = transform.kind === 'VoterAdded' || transform.kind === 'VoterRemoved'
    const outcome: Topology | Refused =
      changesVoters && votersChanged
        ? refuse('only one voter can change per epoch')
        : applyChange(
            at,
            transform.kind === 'Recovered' ? lackingIn(topology, transform, broken) : transform,
            broken,
          )
    if (isRefused(outcome)) {
      refused.push(outcome.refused)
      continue
    }
    if (changesVoters) votersChanged = true
    refused.push(undefined)
    at = outcome
  }
  const applied = refused.filter((reason) => reason === undefined).length
  if (applied === 0) return { topology, applied, refused }
  return { topology: { ...at, epoch: (topology.epoch + 1) as Epoch }, applied, refused }
}

/** Reduces the change to the partitions that lack a valid set in this record. */
function lackingIn(topology: Topology, transform: Recovered, broken: BrokenRules | undefined): Recovered {
  const partitions = transform.partitions.filter(({ partition }) => {
    const record = topology.partitions[partition]
    return record !== undefined && lacksValidSet(topology, record, broken)
  })
  return { ...transform, partitions }
}
