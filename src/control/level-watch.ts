/**
 * Decides when the coordinator proposes a higher feature level (topology/feature-levels/features.ts): once every
 * process of the cluster has announced it, and the announcements have not changed for `SETTLED_MS`. In that time an
 * operator can still roll back. The level does not rise while the rebalance is paused.
 *
 * The change itself checks that all nodes support the level (raise-level.ts). It names the processes that announced it.
 */

import type { TopologyChange } from '../topology/changes.ts'
import { levelOf } from '../topology/feature-levels/features.ts'
import type { NodeRecord, Topology } from '../topology/topology.ts'
import type { LevelRange } from '../wire/feature-levels.ts'

/** Time between the last announcement of the level and the change. */
const SETTLED_MS = 5_000

/** The levels a process announced. Undefined while it is not connected. */
export type LevelsOf = (node: Pick<NodeRecord, 'nodeId' | 'incarnation'>) => LevelRange | undefined

export class LevelWatch {
  readonly #levelsOf: LevelsOf
  /** The level that can be reached and the processes that support it, as comparable text, and since when that holds. */
  #candidate = ''
  #candidateSinceMs = 0

  constructor(levelsOf: LevelsOf) {
    this.#levelsOf = levelsOf
  }

  /** Returns the change that raises the level, if it is due. The coordinator calls this on each tick. */
  change(topology: Topology, nowMs: number): TopologyChange | undefined {
    const members = topology.nodes
      .filter(({ state }) => state !== 'gone')
      .map(({ nodeId, incarnation }) => ({ nodeId, incarnation }))
    const from = levelOf(topology)
    const to = topology.ring.paused ? from : highestCommonLevel(members.map(this.#levelsOf))
    const candidate = to > from ? `${to} ${members.map(({ incarnation }) => incarnation).join()}` : ''
    if (candidate !== this.#candidate) {
      this.#candidate = candidate
      this.#candidateSinceMs = nowMs
    }
    if (candidate === '' || nowMs - this.#candidateSinceMs < SETTLED_MS) return undefined
    return { kind: 'LevelRaised', from, to, members }
  }
}

/** The highest level that all nodes support. It is 1 if a node's range is unknown or there is no common level. */
export function highestCommonLevel(all: readonly (LevelRange | undefined)[]): number {
  const highest = Math.min(...all.map((levels) => levels?.max ?? 1))
  return all.every((levels) => (levels?.min ?? 1) <= highest) ? highest : 1
}
