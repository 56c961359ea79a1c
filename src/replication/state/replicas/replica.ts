/**
 * One partition's replica at this node: its role, log position and, at the primary, the progress of other replicas.
 *
 * Invariants:
 * - `partitionEpoch` never falls. Frames under a lower epoch are refused (R17).
 * - `lastSequence` is the last operation applied here. A follower applies `lastSequence + 1` or nothing (R17).
 * - `commitSequence` ≤ `lastSequence`. A majority of the in-sync set, this node included, holds everything up to it
 *   (R12).
 * - A member's `acked` ≤ `sent` ≤ the primary's `lastSequence`. Only what it *applied* under this epoch counts (R18).
 * - Learners count for no quorum (R13).
 */

import { PartitionClock } from '../../../engine/partition-clock.ts'
import { CacheError } from '../../../kernel/errors.ts'
import type { NodeIndex } from '../../../topology/topology.ts'
import { majorityOf } from '../../../topology/topology.ts'
import type { Position } from '../../../wire/site-changes.ts'
import type { Outcome } from '../clients/outcome.ts'
import { brokenInvariant } from '../invariant.ts'
import { NO_RECORD } from './backlog.ts'
import { BACKUP, changeRole, NO_NODE, PRIMARY, type Role, type RoleName } from './role.ts'

/**
 * Progress of another in-sync replica or a learner, as the primary knows it.
 * - `probing`: has not reported its position under this epoch.
 * - `replicating`: receives each record as it is logged.
 * - `catching-up`: receives missing records from the backlog, in order.
 * - `awaiting`: waits for a large value.
 * - `refused`: has refused its next record, for lack of memory or because it does not know the region yet.
 * - `needs-sync`: lacks records that the backlog no longer has. Excluded until it is copied again as a learner.
 */
export type FollowerState = 'probing' | 'replicating' | 'catching-up' | 'awaiting' | 'refused' | 'needs-sync'

/** What the primary knows about one follower or learner. Its progress is reset when an epoch begins. */
export class FollowerProgress {
  readonly node: NodeIndex
  /** The highest sequence that the follower reported as applied. */
  acked = 0
  /** Highest sequence sent on the present stream. */
  sent = 0
  /** For a learner, the id of its sync session: the topology epoch that added it. It is 0 for an in-sync member. */
  readonly session: number
  /** Monotonic time at which its removal was last proposed. */
  removalProposedMs: number = Number.NEGATIVE_INFINITY
  /** Whether the follower's log is known to be a prefix of the primary's, because it followed in an earlier epoch. */
  hasPrefixLog = false
  /** The highest partition epoch that the follower reported. Older reports may arrive later, on another stream. */
  highestReportedEpoch = 0
  readonly #replica: Replica
  #state: FollowerState

  constructor(replica: Replica, node: NodeIndex, session: number, state: FollowerState) {
    this.#replica = replica
    this.node = node
    this.session = session
    this.#state = state
  }

  get state(): FollowerState {
    return this.#state
  }

  set state(state: FollowerState) {
    if (state === this.#state) return
    const hadAdopted = this.hasAdopted
    this.#state = state
    if (!hadAdopted || !this.hasAdopted) this.#replica.standingChanged()
  }

  /** Whether it adopted this primary's epoch. Only then do its ACKs grant leases and confirm reads. */
  get hasAdopted(): boolean {
    return this.#state !== 'probing' && this.#state !== 'needs-sync'
  }
}

/** An observer of replica changes. It saves a request for many partitions from inspecting each replica. */
export interface ReplicaObserver {
  /** Called when the role, the epoch or the `groupingKey` of a replica may have changed. */
  standingChanged(): void
  /** Called when the replica may be a primary with records that a member lacks, and after each change of its role. */
  mayBeAhead(replica: Replica): void
}

export class Replica {
  // The fields that each write uses come first, so that they share few cache lines.
  readonly partition: number
  #partitionEpoch: number
  #role: Role
  #primary: NodeIndex
  /**
   * At the primary: a monotonic time until which its lease is known to last. It saves default reads from computing the
   * lease, and is reset whenever the lease may have become shorter.
   */
  knownLeaseEndMs: number = Number.NEGATIVE_INFINITY
  /** Epoch in which the last record was ordered; 0 for an empty log. */
  lastEpoch = 0
  lastSequence = 0
  #epochBeforeLast = 0
  /** Oldest and newest record of this partition in the backlog. */
  firstRecord: number = NO_RECORD
  lastRecord: number = NO_RECORD
  /** The epoch of the record before the oldest one in the backlog. */
  epochBeforeFirst = 0
  /** The clock by which the entries expire. It is shared with the engine's partition. */
  readonly clock: PartitionClock
  #members: readonly FollowerProgress[]
  #learners: readonly FollowerProgress[] = NO_MEMBERS
  #quorum: number
  /** Subtracted from the size of a quorum. It is 0 except in tests that break the majority rule. */
  quorumReduction = 0
  /** True only in tests that break R13: acknowledgements of learners then count for the quorum. */
  countsLearners = false
  commitSequence = 0
  /** Every member of the in-sync set holds the log up to this sequence. */
  allSequence = 0
  /**
   * The sequence of this primary's first record. Earlier records are committed only once a quorum holds this record too
   * (R36). Until then, a takeover could discard them in favour of another log that ends in a later epoch.
   */
  barrierSequence = 0
  /** Highest sequence that a quorum acknowledged under this epoch. */
  quorumAckedSequence = 0
  /**
   * The end of the log when the primary began to serve this epoch. Once a quorum holds it, earlier in-sync sets are no
   * longer needed and can be settled, which removes them from the topology (R37).
   */
  settleSequence: number = NOTHING_TO_SETTLE
  /** The responses (outcomes) that wait for `commitSequence` and for `allSequence`, ordered by sequence. */
  readonly #quorumWaiters: Outcome[] = []
  readonly #allWaiters: Outcome[] = []
  #frozen = false
  /** Set by the observer while it lists this replica as possibly ahead, so that further records need not report it. */
  isListedAsAhead = false
  /** Set at the primary while a member's entries differ from its own, until a vote decides which are right (R147). */
  isDisputed = false
  /** Monotonic time at which leases granted to earlier primaries end at the latest. */
  leaseUntilMs: number = Number.NEGATIVE_INFINITY

  /** This node. */
  readonly self: NodeIndex
  /** The epoch in which this node began to serve as primary (the start of its term), and the end of its log then. */
  termEpoch = 0
  termSequence = 0
  /** Monotonic time at which this node began to serve as the successor of another primary. */
  servesSinceMs: number = Number.NEGATIVE_INFINITY
  /** The position that the last `restart` set, as a new object each time. Undefined if the replica has followed the log from its beginning. */
  restartedAt: Position | undefined
  /** At the primary: `commitSequence` when a learner was last promoted. That learner may lack older log records. */
  promotedSequence = 0
  /**
   * Whether the partition has started over in a cluster of one node, as after a forced recovery, and has had no
   * follower since.
   */
  isLoneSurvivor = false
  /** Whether another node had a copy in an earlier epoch. */
  hadCopies = false
  /** Monotonic time at which a client last read this partition's log to watch for changes. */
  lastWatchedMs: number = Number.NEGATIVE_INFINITY
  /** Monotonic time at which the present epoch was entered. */
  enteredMs = 0
  observer: ReplicaObserver | undefined

  /** Creates the replica of a new partition. Its log is empty everywhere, so the primary serves at once. */
  constructor(
    partition: number,
    partitionEpoch: number,
    self: NodeIndex,
    primary: NodeIndex,
    inSync: readonly NodeIndex[],
    clock: PartitionClock = new PartitionClock(),
  ) {
    this.partition = partition
    this.clock = clock
    this.self = self
    this.#partitionEpoch = partitionEpoch
    this.#primary = primary
    this.#role = primary === self ? PRIMARY : BACKUP
    this.#quorum = majorityOf(inSync.length)
    this.#members = primary === self ? createMembers(this, inSync, 'replicating') : NO_MEMBERS
  }

  get partitionEpoch(): number {
    return this.#partitionEpoch
  }

  get role(): RoleName {
    return this.#role.kind
  }

  /** The role with its state. */
  get state(): Role {
    return this.#role
  }

  /** Whether the replica holds exactly the entries of its log position. Only a learner can lack some. */
  get hasAllEntries(): boolean {
    return this.#role.kind !== 'learner' || this.#role.learner.hasAllEntries
  }

  /** The node that orders this partition's operations. */
  get primary(): NodeIndex {
    return this.#primary
  }

  /** The other in-sync replicas. Empty unless this node is primary or takes over. */
  get members(): readonly FollowerProgress[] {
    return this.#members
  }

  /** At the primary: the replicas that are being synchronized. */
  get learners(): readonly FollowerProgress[] {
    return this.#learners
  }

  /** Size of a quorum, this replica included. */
  get quorum(): number {
    return this.quorumReduction === 0 ? this.#quorum : Math.max(1, this.#quorum - this.quorumReduction)
  }

  /** Set while new writes are refused, so that another replica can reach the end of the log. */
  get frozen(): boolean {
    return this.#frozen
  }

  set frozen(frozen: boolean) {
    this.#frozen = frozen
    this.observer?.standingChanged()
  }

  /**
   * A key for grouping primaries, made of the freeze flag, the quorum size and the states of the members. Primaries
   * with equal keys accept writes, hold leases and complete confirmation rounds at the same moments.
   */
  get groupingKey(): string {
    let standing = `${this.#frozen} ${this.quorum}`
    for (const { node, state, hasAdopted } of this.#members) standing += ` ${node}${hasAdopted ? '' : state}`
    return standing
  }

  /**
   * Enters another epoch, in this role. Acknowledgements under older epochs no longer count (R18).
   * @param countsOldEpochAcks true only in tests that break that rule
   */
  enter(
    partitionEpoch: number,
    role: Role,
    primary: NodeIndex,
    inSync: readonly NodeIndex[],
    countsOldEpochAcks = false,
  ): void {
    const leads = role.kind === 'primary' || role.kind === 'taking-over'
    // A dropped replica (primary NO_NODE) is exempt: it may have adopted an epoch that the topology has not reached.
    if (partitionEpoch < this.#partitionEpoch && primary !== NO_NODE)
      throw brokenInvariant(
        `the epoch fell from ${this.#partitionEpoch} to ${partitionEpoch}`,
        this.partition,
      )
    if (leads && primary !== this.self)
      throw brokenInvariant(`this node leads although node ${primary} is the primary`, this.partition)
    const before = this.#members
    this.hadCopies ||= before.length > 0 || this.#role.kind !== 'primary'
    const staysPrimary = this.#role.kind === 'primary' && role.kind === 'primary'
    this.#role = this.#role === role ? role : changeRole(this.#role, role)
    this.#partitionEpoch = partitionEpoch
    this.#primary = primary
    this.#quorum = majorityOf(Math.max(1, inSync.length))
    this.#members = leads ? createMembers(this, inSync, 'probing') : NO_MEMBERS
    if (!leads) this.#learners = NO_MEMBERS
    this.isDisputed &&= staysPrimary
    this.isLoneSurvivor &&= staysPrimary && inSync.length === 1
    if (!staysPrimary) this.promotedSequence = 0
    else {
      if (this.#learners.some(({ node }) => inSync.includes(node)))
        this.promotedSequence = this.commitSequence
      for (const former of [...before, ...this.#learners]) {
        const current = this.member(former.node)
        if (current !== undefined && former.state !== 'needs-sync')
          current.hasPrefixLog = former.hasPrefixLog || former.state !== 'probing'
      }
    }
    for (const learner of this.#learners) resetProgress(learner)
    for (const member of before) {
      const current = countsOldEpochAcks ? this.member(member.node) : undefined
      if (current !== undefined) current.acked = member.acked
      resetProgress(member)
    }
    this.quorumAckedSequence = 0
    this.settleSequence = NOTHING_TO_SETTLE
    this.#notifyObserver()
  }

  /** Whether this replica is a follower of `primary`, at exactly this position. */
  followsAt(
    primary: NodeIndex,
    at: { readonly partitionEpoch: number; readonly lastSequence: number },
  ): boolean {
    const isAtPosition = this.#partitionEpoch === at.partitionEpoch && this.lastSequence === at.lastSequence
    return isAtPosition && this.role === 'backup' && this.#primary === primary
  }

  /** Changes the role within the epoch. */
  become(role: Role): void {
    if (
      role.kind === 'primary' &&
      this.#role.kind === 'taking-over' &&
      this.#role.takeover.state.kind !== 'over'
    )
      throw brokenInvariant('a primary began to serve before its takeover was over', this.partition)
    this.#role = changeRole(this.#role, role)
    this.#notifyObserver()
  }

  /** Replaces the log position: when a sync session begins (R40), or when the log starts with loaded or former data. */
  restart(lastEpoch: number, lastSequence: number): void {
    this.restartedAt = { epoch: lastEpoch, sequence: lastSequence }
    this.lastEpoch = lastEpoch
    this.lastSequence = lastSequence
    this.commitSequence = Math.min(this.commitSequence, lastSequence)
    this.allSequence = Math.min(this.allSequence, lastSequence)
    this.firstRecord = NO_RECORD
    this.lastRecord = NO_RECORD
    this.#notifyObserver()
  }

  /** Advances the log position by one record, which was ordered in `epoch`. */
  recordAppend(epoch: number): void {
    this.#epochBeforeLast = this.lastEpoch
    this.lastEpoch = epoch
    this.lastSequence++
    if (this.#role.kind === 'primary' && !this.isListedAsAhead) this.observer?.mayBeAhead(this)
  }

  /**
   * Notes the number of the newest record in the backlog.
   * @param oldest the oldest record that the backlog still has
   */
  addedToBacklog(record: number, oldest: number): void {
    if (this.firstRecord < oldest) {
      this.firstRecord = record
      this.epochBeforeFirst = this.#epochBeforeLast
    }
    this.lastRecord = record
  }

  /** Sets the learners, at the primary. Those that stay keep their progress. */
  setLearners(learners: readonly { readonly node: NodeIndex; readonly session: number }[]): void {
    if (this.#role.kind !== 'primary')
      throw brokenInvariant(`a replica in the role ${this.role} got learners`, this.partition)
    const before = this.#learners
    if (learners.length === 0 && before.length === 0) return
    this.#learners = learners.map(
      ({ node, session }) =>
        before.find((progress) => progress.node === node && progress.session === session) ??
        new FollowerProgress(this, node, session, 'probing'),
    )
    for (const progress of before) if (!this.#learners.includes(progress)) resetProgress(progress)
  }

  /** Removes a member before its removal is committed. Only tests that break a safety rule use this. */
  removeEarly(member: FollowerProgress): void {
    this.#members = this.#members.filter((progress) => progress !== member)
    this.#quorum = majorityOf(this.#members.length + 1)
    this.#notifyObserver()
  }

  /** The member or learner at `node`, which receives this primary's log. */
  follower(node: NodeIndex): FollowerProgress | undefined {
    return this.member(node) ?? (this.#learners.length === 0 ? undefined : this.#learner(node))
  }

  #learner(node: NodeIndex): FollowerProgress | undefined {
    for (const learner of this.#learners) if (learner.node === node) return learner
    return undefined
  }

  member(node: NodeIndex): FollowerProgress | undefined {
    // At most six members: a loop is faster than a map.
    for (const member of this.#members) if (member.node === node) return member
    return undefined
  }

  /** Recomputes the committed sequences, and completes waiting outcomes. Call it after an append or an ACK. */
  advance(): void {
    const { members, lastSequence } = this
    let heldByAll = lastSequence
    for (const member of members) if (member.acked < heldByAll) heldByAll = member.acked
    const heldByQuorum = this.quorum === 1 ? lastSequence : this.#heldByQuorum()
    if (heldByQuorum > lastSequence)
      throw brokenInvariant(`a quorum holds ${heldByQuorum} records of ${lastSequence}`, this.partition)
    this.quorumAckedSequence = heldByQuorum
    if (heldByQuorum >= this.barrierSequence) {
      if (heldByQuorum > this.commitSequence) this.commitSequence = heldByQuorum
      if (heldByAll > this.allSequence) this.allSequence = heldByAll
    }
    if (this.#quorumWaiters.length > 0) completeUpTo(this.#quorumWaiters, this.commitSequence)
    if (this.#allWaiters.length > 0) completeUpTo(this.#allWaiters, this.allSequence)
  }

  /** Completes the outcome once enough replicas hold its sequence, perhaps at once. */
  await(outcome: Outcome, durability: 'quorum' | 'all'): void {
    if (outcome.waitSequence <= (durability === 'quorum' ? this.commitSequence : this.allSequence)) {
      outcome.complete()
      return
    }
    outcome.wait()
    const queue = durability === 'quorum' ? this.#quorumWaiters : this.#allWaiters
    let at = queue.length
    // A retry waits for the sequence of its first attempt, which may be older than those already in the queue.
    while (at > 0 && (queue[at - 1] as Outcome).waitSequence > outcome.waitSequence) at--
    if (at === queue.length) queue.push(outcome)
    else queue.splice(at, 0, outcome)
  }

  get waiting(): number {
    return this.#quorumWaiters.length + this.#allWaiters.length
  }

  /** Fails outcomes past their deadline. */
  expire(nowMs: number): void {
    expireIn(this.#quorumWaiters, nowMs)
    expireIn(this.#allWaiters, nowMs)
  }

  /** Fails all waiting outcomes: with `error` if the operation was applied, and otherwise with `notAppliedError`. */
  failWaiters(error: CacheError, notAppliedError: CacheError = error): void {
    for (const queue of [this.#quorumWaiters, this.#allWaiters])
      for (const outcome of queue.splice(0)) outcome.fail(outcome.applied ? error : notAppliedError)
  }

  /** Called when the role, the epoch or the members that grant leases may have changed. */
  standingChanged(): void {
    this.knownLeaseEndMs = Number.NEGATIVE_INFINITY
    this.observer?.standingChanged()
  }

  #notifyObserver(): void {
    this.standingChanged()
    this.observer?.mayBeAhead(this)
  }

  /** The highest sequence that `quorum − 1` other members have applied. */
  #heldByQuorum(): number {
    const members = this.countsLearners ? [...this.members, ...this.learners] : this.members
    const needed = this.quorum - 1
    let best = 0
    for (const candidate of members) {
      if (candidate.acked <= best) continue
      let holders = 0
      for (const member of members) if (member.acked >= candidate.acked) holders++
      if (holders >= needed) best = candidate.acked
    }
    return best
  }
}

const NO_MEMBERS: readonly FollowerProgress[] = []
const NOTHING_TO_SETTLE = Number.POSITIVE_INFINITY

function createMembers(
  replica: Replica,
  inSync: readonly NodeIndex[],
  state: FollowerState,
): FollowerProgress[] {
  return inSync
    .filter((node) => node !== replica.self)
    .map((node) => new FollowerProgress(replica, node, 0, state))
}

/** Resets the progress, so that stale references cause no more records to be sent. */
function resetProgress(member: FollowerProgress): void {
  member.state = 'probing'
  member.acked = 0
  member.sent = 0
}

function completeUpTo(queue: Outcome[], reachedSequence: number): void {
  let count = 0
  while (count < queue.length && (queue[count] as Outcome).waitSequence <= reachedSequence) count++
  if (count === 0) return
  // A single waiter is the usual case. Unlike `splice`, `pop` keeps the array's storage for the next write.
  if (queue.length === 1) queue.pop()?.complete()
  else for (const outcome of queue.splice(0, count)) outcome.complete()
}

function expireIn(queue: Outcome[], nowMs: number): void {
  if (!queue.some((outcome) => outcome.deadlineMs <= nowMs)) return
  const waiting = queue.filter((outcome) => outcome.deadlineMs > nowMs)
  const overdue = queue.filter((outcome) => outcome.deadlineMs <= nowMs)
  queue.splice(0, queue.length, ...waiting)
  for (const outcome of overdue) {
    outcome.fail(
      outcome.applied
        ? new CacheError(
            'OUTCOME_UNKNOWN',
            'the write was applied here, but not enough replicas acknowledged it in time: read the key to find out whether it took effect',
          )
        : new CacheError(
            'TIMEOUT',
            'too few replicas confirmed the state of the entry in time; nothing was changed',
          ),
    )
  }
}
