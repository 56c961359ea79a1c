/**
 * Decides when the coordinator proposes a higher feature level (topology/feature-levels/features.ts): once every
 * process of the cluster has announced it, and the announcements have not changed for `RAISE_DELAY_MS`. In that time an
 * operator can still roll back. The level does not rise while the rebalance is paused.
 *
 * The proposal lists the processes that announced the level. When it is applied, apply-cluster.ts checks that the list
 * still covers the whole cluster.
 */

import type { TopologyChange } from '../topology/changes.ts'
import { levelOf } from '../topology/feature-levels/features.ts'
import type { NodeRecord, Topology } from '../topology/topology.ts'
import type { LevelRange } from '../wire/feature-levels.ts'

/** Time between the last announcement of the level and the change. */
const RAISE_DELAY_MS = 5_000

/** The levels a process announced. Undefined while it is not connected. */
export type LevelsOf = (node: Pick<NodeRecord, 'nodeId' | 'incarnation'>) => LevelRange | undefined

export class LevelWatch {
  readonly #levelsOf: LevelsOf
  /** Identifies the reachable level and the current processes. The delay restarts whenever this key changes. */
  #candidateKey = ''
  #candidateSinceMs = 0

  constructor(levelsOf: LevelsOf) {
    this.#levelsOf = levelsOf
  }

  /** Returns the change that raises the level, if it is due. The coordinator calls this on each tick. */
  dueChange(topology: Topology, nowMs: number): TopologyChange | undefined {
    const members = topology.nodes
      .filter(({ state }) => state !== 'gone')
      .map(({ nodeId, incarnation }) => ({ nodeId, incarnation }))
    const from = levelOf(topology)
    const to = topology.ring.paused ? from : highestCommonLevel(members.map(this.#levelsOf))
    const candidateKey = to > from ? `${to} ${members.map(({ incarnation }) => incarnation).join()}` : ''
    if (candidateKey !== this.#candidateKey) {
      this.#candidateKey = candidateKey
      this.#candidateSinceMs = nowMs
    }
    if (candidateKey === '' || nowMs - this.#candidateSinceMs < RAISE_DELAY_MS) return undefined
    return { kind: 'LevelRaised', from, to, members }
  }
}

/** The highest level that all nodes support. It is 1 if a node's range is unknown or there is no common level. */
export function highestCommonLevel(ranges: readonly (LevelRange | undefined)[]): number {
  const highest = Math.min(...ranges.map((levels) => levels?.max ?? 1))
  return ranges.every((levels) => (levels?.min ?? 1) <= highest) ? highest : 1
}
