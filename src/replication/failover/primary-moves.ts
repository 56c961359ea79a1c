/**
 * Hands the primary role of a partition over to another member of its in-sync set, as a planned move that takes
 * milliseconds (docs/internals/replication/failover.md).
 *
 * ```
 * freezing ─► proposed ─► (the topology names the new primary)
 * ```
 *
 * New writes are refused until the member has reached the end of the log; then the move is proposed. The member takes
 * over with the whole log. It need not wait for this node's lease to end, since this node confirms the new epoch. If a
 * step fails or takes too long, this node continues to serve, but still steps down if the proposal commits later.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import type { Backoff } from '../../kernel/timing/backoff.ts'
import { GrowingLimit } from '../../kernel/timing/growing-limit.ts'
import type { NodeAt } from '../../topology/changes.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { ChangeBatcher } from '../state/cluster/change-batcher.ts'
import type { StatePorts } from '../state/feature-ports.ts'
import type { NodeState } from '../state/node-state.ts'
import type { FollowerProgress, Replica } from '../state/replicas/replica.ts'

interface Move {
  readonly replica: Replica
  readonly target: FollowerProgress
  readonly partitionEpoch: number
  readonly begunMs: number
  readonly timer: Timer
  phase: 'freezing' | 'proposed'
}

/** The longest time for which a move blocks writes. The limit grows whenever a member fails to catch up within it. */
const MOVE_TIMEOUT: Backoff = { firstMs: 300, maxMs: 4800 }
/** A member further behind than this many operations must catch up before writes are refused. */
const LAG_RECORDS_MAX = 1000
/** The limit of concurrent moves. With more, each move would block writes for longer. */
const MOVES_MAX = 32

export class PrimaryMoves {
  readonly #clock: Clock
  readonly #scheduler: Scheduler
  readonly #proposals: ChangeBatcher
  readonly #shipping: LogShipping
  readonly #features: StatePorts
  readonly #moves = new Map<Replica, Move>()
  readonly #timeout = new GrowingLimit(MOVE_TIMEOUT)

  constructor({ clock, scheduler, features }: NodeState, proposals: ChangeBatcher, shipping: LogShipping) {
    this.#features = features
    this.#clock = clock
    this.#scheduler = scheduler
    this.#proposals = proposals
    this.#shipping = shipping
  }

  /** Begins to hand the partition over. @returns false if that is not possible now: try again later */
  begin(replica: Replica, node: NodeIndex): boolean {
    const target = replica.member(node)
    if (replica.role !== 'primary' || target?.state !== 'replicating' || replica.frozen) return false
    // The topology ignores a move while it still lists earlier in-sync sets of the partition.
    if (replica.settleSequence !== Number.POSITIVE_INFINITY || this.#moves.size >= MOVES_MAX) return false
    if (replica.lastSequence - target.acked > LAG_RECORDS_MAX) return false
    replica.frozen = true
    const timeoutMs = this.#timeout.ms
    const timer = this.#scheduler.after(timeoutMs, () => {
      if (this.#moves.get(replica)?.phase === 'freezing') this.#timeout.timedOut(timeoutMs)
      this.end(replica)
    })
    const begunMs = this.#clock.monotonicMs()
    const { partitionEpoch } = replica
    this.#moves.set(replica, { replica, target, partitionEpoch, begunMs, timer, phase: 'freezing' })
    this.#shipping.flushSoon()
    // Clients drop their copies, so that the next primary need not wait for their leases (R79).
    this.#features.clientCopies.recall(replica.partition, () => this.advanced(replica))
    this.advanced(replica)
    return true
  }

  /** Proposes the move once the target has the whole log and clients have dropped their copies. Call it after each ACK. */
  advanced(replica: Replica): void {
    const move = this.#moves.size === 0 ? undefined : this.#moves.get(replica)
    if (move === undefined || move.phase !== 'freezing') return
    if (move.partitionEpoch !== replica.partitionEpoch || move.target.state !== 'replicating') {
      this.end(replica)
      return
    }
    if (move.target.acked < replica.lastSequence) return
    if (!this.#features.clientCopies.areCurrent(replica.partition)) return
    move.phase = 'proposed'
    this.#timeout.succeeded(this.#clock.monotonicMs() - move.begunMs)
    this.#proposals.move({
      partition: replica.partition,
      partitionEpoch: replica.partitionEpoch as NodeAt['partitionEpoch'],
      node: move.target.node,
    })
  }

  /** Ends the move, whatever its result. Writes continue, here or at the new primary. */
  end(replica: Replica): void {
    const move = this.#moves.get(replica)
    if (move === undefined) return
    this.#moves.delete(replica)
    move.timer.cancel()
    replica.frozen = false
  }

  close(): void {
    for (const replica of [...this.#moves.keys()]) this.end(replica)
  }
}
