/**
 * Applies changes to a topology record. The functions are pure and deterministic: the same changes applied to the same
 * record give the same record, byte for byte. Voters therefore only need to agree on the changes.
 *
 * A change whose preconditions do not hold is refused, and leaves the record unchanged. A change to several partitions
 * applies to each partition that meets its preconditions, and is refused if no partition does.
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
  /** The new record with its epoch raised by one, or the original record if no change applied. */
  readonly topology: Topology
  /** The number of changes that applied. A commit in which no change applies must not be proposed. */
  readonly applied: number
  /** Why each change was refused, by its index in the list. Undefined for a change that applied. */
  readonly refused: readonly (string | undefined)[]
}

/**
 * Applies one change, and returns the new record or a refusal. The epoch stays the same, because `applyAll` raises it.
 * @param broken protocol rules that a test disables on purpose
 */
export function applyChange(
  topology: Topology,
  transform: TopologyChange,
  broken?: BrokenRules,
): ChangeOutcome {
  // A change is refused until the cluster has the feature level that the change needs. `LevelRaised` is exempt, since
  // it raises that level.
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
    case 'AppliedRulesRecorded':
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
 * Applies the changes in order, and raises the epoch by one if any change applied. At most one voter is added or
 * removed per commit.
 *
 * A `Recovered` change restarts a partition with possible data loss. It applies only if the partition had already lost
 * too many replicas before this commit. A partition that loses them in this same commit must first wait for their
 * return, because the proposer of `Recovered` may not have known of that loss.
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
            transform.kind === 'Recovered' ? onlyWithoutValidSet(topology, transform, broken) : transform,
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

/**
 * Restricts a `Recovered` change to the partitions that need recovery in `topology`, because their live replicas may
 * lack acknowledged writes.
 */
function onlyWithoutValidSet(
  topology: Topology,
  transform: Recovered,
  broken: BrokenRules | undefined,
): Recovered {
  const partitions = transform.partitions.filter(({ partition }) => {
    const record = topology.partitions[partition]
    return record !== undefined && lacksValidSet(topology, record, broken)
  })
  return { ...transform, partitions }
}
