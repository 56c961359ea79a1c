/**
 * Checks the invariants of a cluster after every event of a simulation. The checks inspect the nodes' state directly
 * and do not trust what the nodes report about themselves. A node is checked again only if code has run on it since the
 * last check.
 */

import type { NodeCore } from '../../../src/node/node-core.ts'
import type { Replica } from '../../../src/replication/state/replicas/replica.ts'
import type { TestCluster, TestNode } from '../../../src/testing/test-cluster.ts'
import { VersionWitness } from '../../support/workloads/version-witness.ts'
import type { Coverage } from './coverage.ts'
import { hiddenIn } from './hidden-entries.ts'
import type { RunLog } from './run-log.ts'
import type { TopologyWatch } from './topology-watch.ts'

/** The state of one replica at the previous check. */
interface Seen {
  readonly replica: Replica
  role: string
  epoch: number
  sequence: number
}

/** An upper bound on the duration of a lease, whichever node's clock measures it. */
export const LEASE_MAX_MS = 5000
/** The number of simulation events between two checks of all stored entries. */
const LOOK_EVERY = 3000

export class Invariants {
  readonly #cluster: TestCluster
  readonly #watch: TopologyWatch
  readonly #coverage: Coverage
  /**
   * Maps each log position to the data digest and name of the first replica that was seen at that position. A position
   * consists of the partition, and the epoch and sequence number of the last log record.
   */
  readonly #digests = new Map<
    string,
    { readonly digest: number; readonly hidden: string; readonly who: string }
  >()
  /** The process that served as primary, keyed by partition and partition epoch. */
  readonly #servers = new Map<string, string>()
  readonly #diverged = new Map<NodeCore, number>()
  readonly #seen = new Map<NodeCore, Map<number, Seen>>()
  readonly #log: RunLog
  readonly #versions = new VersionWitness()
  #events = 0

  constructor(cluster: TestCluster, watch: TopologyWatch, coverage: Coverage, log: RunLog) {
    this.#cluster = cluster
    this.#watch = watch
    this.#coverage = coverage
    this.#log = log
  }

  check(): void {
    if (++this.#events % LOOK_EVERY === 0) this.#checkStoredEntries()
    for (const node of this.#cluster.nodes) {
      if (!node.host.active) continue
      node.host.active = false
      if (node.core !== undefined) this.#node(node, node.core)
    }
  }

  /**
   * Checks that all replicas, including those that are still catching up, hold the same content for the same version of
   * an entry.
   */
  #checkStoredEntries(): void {
    for (const { nodeId, core } of this.#cluster.nodes) {
      for (const { message } of core?.observer.events.list({ kinds: ['node.disbelieved'] }) ?? [])
        this.#log.violation(`${nodeId} accuses a sound node: ${message}`)
      const { replicator, engine } = core?.dataPlane ?? {}
      if (replicator === undefined || engine === undefined) continue
      for (const { partition, role } of replicator.replicas())
        for (const what of this.#versions.look(`${nodeId} (${role})`, engine, partition))
          this.#log.violation(what)
    }
  }

  #node(node: TestNode, core: NodeCore): void {
    this.#watch.look(node.nodeId, core)
    const plane = core.dataPlane
    if (plane === undefined) return
    if (core.diverged > (this.#diverged.get(core) ?? 0)) {
      this.#diverged.set(core, core.diverged)
      this.#log.violation(`${node.nodeId}: ${core.diverged} logs contradicted each other`)
    }
    let seen = this.#seen.get(core)
    if (seen === undefined) {
      seen = new Map()
      this.#seen.set(core, seen)
    }
    for (const replica of plane.replicator.replicas()) this.#replica(node.nodeId, core, replica, seen)
    const { backlog } = plane.replicator
    if (backlog.heldBytes > backlog.bytesMax && backlog.end - backlog.first > 1)
      this.#log.violation(
        `${node.nodeId}: the backlog holds ${backlog.heldBytes} bytes of ${backlog.bytesMax}`,
      )
  }

  #replica(nodeId: string, core: NodeCore, replica: Replica, seen: Map<number, Seen>): void {
    const { partition, role, lastSequence, partitionEpoch, commitSequence } = replica
    let before = seen.get(partition)
    if (before === undefined || before.replica !== replica) {
      before = { replica, role: 'none', epoch: 0, sequence: -1 }
      seen.set(partition, before)
    }
    const sameRole = before.role === role && before.epoch === partitionEpoch
    if (sameRole && before.sequence === lastSequence) return
    this.#coverage.checks++
    const at = `${nodeId}/${partition}`
    if (partitionEpoch < before.epoch)
      this.#log.violation(`${at}: epoch ${before.epoch} became ${partitionEpoch}`)
    if (sameRole && role !== 'learner' && lastSequence < before.sequence)
      this.#log.violation(`${at}: a ${role} went back from ${before.sequence} to ${lastSequence}`)
    if (role === 'primary') this.#served(at, core, replica)
    if (role !== 'learner' && commitSequence > lastSequence)
      this.#log.violation(`${at}: committed past its end`)
    if (role === 'primary' || role === 'backup') this.#digest(at, core, replica)
    for (const member of replica.members) {
      if (member.acked > lastSequence || member.sent > lastSequence)
        this.#log.violation(`${at}: acked ${member.acked}, sent ${member.sent} of ${lastSequence}`)
    }
    before.role = role
    before.epoch = partitionEpoch
    before.sequence = lastSequence
  }

  /** Checks that only one process ever serves a partition at a given epoch. */
  #served(at: string, core: NodeCore, { partition, partitionEpoch }: Replica): void {
    const name = `${partition}@${partitionEpoch}`
    const server = this.#servers.get(name)
    if (server === undefined) {
      this.#servers.set(name, core.incarnation)
      this.#leaseIsOver(at, core, partition, partitionEpoch)
    } else if (server !== core.incarnation)
      this.#log.violation(`${at}: serves epoch ${partitionEpoch} as another process did`)
  }

  /**
   * Checks that leases do not overlap when a new primary begins to serve a partition. No earlier primary may still hold
   * a lease, and this primary must not hold a lease at the same time as a later primary.
   *
   * Recently suspended machines are exempt, because their clocks stopped and their leases may last too long. This is
   * safe, because no linearizable read relies on such a lease.
   */
  #leaseIsOver(at: string, core: NodeCore, partition: number, partitionEpoch: number): void {
    const own = core.dataPlane?.replicator
    const ownReplica = own?.replica(partition)
    const hasLease = ownReplica !== undefined && own?.reads.hasLease(ownReplica) === true
    const isSuspended = ({ host }: TestNode): boolean => host.lostTimeWithin(LEASE_MAX_MS)
    if (this.#cluster.nodes.some((node) => node.core === core && isSuspended(node))) return
    for (const node of this.#cluster.nodes) {
      const { nodeId, core: other } = node
      if (other === undefined || other === core || isSuspended(node)) continue
      // Skip a node that has announced its stop, because it no longer answers clients.
      if (other.isStopping) continue
      const replicator = other.dataPlane?.replicator
      const replica = replicator?.replica(partition)
      if (replica === undefined || replicator?.reads.hasLease(replica) !== true) continue
      if (replica.partitionEpoch < partitionEpoch || hasLease)
        this.#log.violation(`${at}: begins to serve while ${nodeId} holds a lease`)
    }
  }

  /** Checks that replicas whose logs end with the same record hold the same data. */
  #digest(at: string, core: NodeCore, { partition, lastEpoch, lastSequence, role }: Replica): void {
    const engine = core.dataPlane?.engine
    const digest = fold(engine?.digest(partition))
    const hidden = engine === undefined ? '' : hiddenIn(engine, partition)
    const name = `${partition}/${lastEpoch}.${lastSequence}`
    const known = this.#digests.get(name)
    if (known === undefined) this.#digests.set(name, { digest, hidden, who: `${at} (${role})` })
    else if (known.digest !== digest)
      this.#log.violation(
        `${at} (${role}) holds something else at ${lastEpoch}.${lastSequence} than ${known.who}`,
      )
    else if (known.hidden !== hidden)
      this.#log.violation(
        `${at} (${role}) hides ${hidden} at ${lastEpoch}.${lastSequence}, ${known.who} hid ${known.hidden}`,
      )
  }
}

function fold(digest: Uint32Array | undefined): number {
  let hash = 0x811c9dc5
  for (const word of digest ?? []) hash = Math.imul(hash ^ word, 0x01000193) >>> 0
  return hash
}
