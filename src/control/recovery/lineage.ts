/**
 * In a forced recovery, some nodes continue without the majority of the voters. The other nodes may come back later
 * with a conflicting history, so the two sides must be kept apart.
 *
 * The cluster keeps its id, so that clients, snapshots and stores keep working. In handshakes, however, nodes send
 * their *lineage*: the cluster id plus the id of the last recovery. Nodes of different lineages exchange nothing else.
 * The node with the earlier lineage stops, unless it takes part in that recovery. A participant has prepared the new
 * topology record in advance, and now adopts it.
 *
 * So a recovery has one commit point: the write of the record to the disk of the node that began it.
 *
 * A new cluster id would shut out former members without further code. But clients would take it for another cluster,
 * and snapshots, cursors of watches and the generations of stores belong to the old id. A list of the lost disks would
 * miss nodes that joined while the survivors were cut off.
 *
 * A former member stops on the word of one admitted node, because a majority may consist of former members. The stop is
 * not stored, so a false claim costs a restart, but not the data directory.
 */

import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { Topology } from '../../topology/topology.ts'

export interface LineagePorts {
  readonly clock: Clock
  topology(): Topology | undefined
  /** Writes the record to the disk, and adopts it. @throws CacheError if the disk fails; the node then stops */
  storeAndAdopt(topology: Topology): Promise<void>
  failed(error: CacheError): void
}

type State =
  | { readonly is: 'idle' }
  | { readonly is: 'prepared'; readonly record: Topology; readonly sinceMs: number }
  | { readonly is: 'writing' }
  | { readonly is: 'shut-out' }

/** For this long a prepared node takes part in no other recovery. */
const RESERVATION_MS = 10_000

/** The cluster id that a node gives to other nodes, or '' without a topology. A later lineage sorts higher. */
export function lineageOf(topology: Topology | undefined): string {
  if (topology?.recovery === undefined) return topology?.clusterId ?? ''
  return `${topology.clusterId}/${topology.recovery}`
}

export class Lineage {
  readonly #ports: LineagePorts
  #state: State = { is: 'idle' }

  constructor(ports: LineagePorts) {
    this.#ports = ports
  }

  /** @throws CacheError NOT_READY while another recovery is under way */
  prepare(record: Topology): void {
    const state = this.#state
    const nowMs = this.#ports.clock.monotonicMs()
    if (state.is !== 'idle' && (state.is !== 'prepared' || nowMs - state.sinceMs < RESERVATION_MS))
      throw new CacheError('NOT_READY', 'another forced recovery is under way: try again in 10 s')
    this.#state = { is: 'prepared', record, sinceMs: nowMs }
  }

  /**
   * Stores and adopts the prepared record.
   * @throws CacheError NOT_READY if another record was prepared since, or the error of the disk
   */
  async commit(lineage: string): Promise<void> {
    const state = this.#state
    if (state.is !== 'prepared' || lineageOf(state.record) !== lineage)
      throw new CacheError('NOT_READY', 'another forced recovery came in between: see `ringcache status`')
    this.#state = { is: 'writing' }
    await this.#ports.storeAndAdopt(state.record)
    this.#state = { is: 'idle' }
  }

  /**
   * Handles the lineage that an admitted node has named. If it is later, this node commits its prepared record or
   * stops.
   * @returns whether it is a different lineage of this cluster, in which case the stream must not be used
   */
  handlePeerLineage(nodeId: string, peerLineage: string): boolean {
    const topology = this.#ports.topology()
    const ownLineage = lineageOf(topology)
    if (peerLineage === ownLineage || peerLineage.split('/')[0] !== topology?.clusterId) return false
    const state = this.#state
    if (peerLineage < ownLineage || state.is === 'writing' || state.is === 'shut-out') return true
    // The error can be ignored here, because a failed write already stops the node.
    if (state.is === 'prepared' && lineageOf(state.record) === peerLineage)
      this.commit(peerLineage).catch(() => {})
    else this.#shutOut(nodeId)
    return true
  }

  #shutOut(peerId: string): void {
    this.#state = { is: 'shut-out' }
    this.#ports.failed(
      new CacheError(
        'CONFIGURATION',
        `this node is shut out: ${peerId} went on without it after a forced recovery. Move its data directory away and start it again, and it joins as a new node`,
      ),
    )
  }
}
