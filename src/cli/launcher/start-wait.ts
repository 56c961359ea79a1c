/**
 * Waits until the nodes of a local cluster serve, and reports what is still pending.
 *
 * The wait ends at once if a node reports that it will not be able to serve. Otherwise the wait fails only after a
 * period without progress. That period is short while nodes do not answer or find no majority. The period is long once
 * the cluster has a majority, because the nodes then load and copy data under their own time limits.
 */

import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import type { StartObstacle } from '../../kernel/start-obstacle.ts'
import { sleep } from '../../kernel/timing/sleep.ts'

/**
 * The state of a local node:
 * - `starting`: the process does not answer yet.
 * - `waiting`: the node answers, but has no cluster or no majority.
 * - `joining`: the node reaches a majority, but the cluster has not admitted it yet.
 * - `warming`: the node is a member, but some partitions are not served yet.
 * - `blocked`: the node is a member, but some partitions need an operator to recover them.
 * - `foreign`: a node that the launcher has not started answers at the address.
 */
export type LocalState =
  'starting' | 'waiting' | 'joining' | 'warming' | 'blocked' | 'serving' | 'stopped' | 'foreign'

export interface StartingNode {
  readonly id: string
  readonly logFile: string
  /** @throws CacheError if the process has ended */
  state(probeMs: number): Promise<LocalState>
  /** Returns a text that changes whenever the node makes progress within `state`. */
  progress(state: LocalState): string
  /** Returns the reason why the node does not serve, if a reason is known. */
  obstacle(state: LocalState): StartObstacle | undefined
}

/** A node that will not serve until an operator acts. */
export interface Obstructed extends StartObstacle {
  readonly id: string
}

export interface StartWaitPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  say(line: string, causes: readonly string[]): void
}

export const PROBE_MS = 2000
const POLL_MS = 100
const POLL_MS_MAX = 1000
/** The delay before progress is printed, so that a start of normal length prints nothing. */
const SILENT_MS = 3000
const STUCK_MS = 120_000
const STALLED_MS = 15 * 60_000

const AWAITED: readonly (readonly [LocalState, (ids: string) => string])[] = [
  ['starting', (ids) => `${ids} to listen`],
  ['waiting', (ids) => `${ids} to reach a majority of the voters`],
  ['joining', (ids) => `${ids} to load any snapshots and join the cluster`],
  ['warming', () => 'all partitions to serve'],
]

/**
 * @returns `serving` on success, `blocked` if all nodes have started but calls fail until an operator recovers
 * partitions, or the details of a node that cannot start
 * @throws CacheError INTERNAL if the nodes make no progress, or ABORTED if the signal is aborted
 */
export async function untilStarted(
  nodes: readonly StartingNode[],
  { clock, scheduler, say }: StartWaitPorts,
  signal?: AbortSignal,
): Promise<'serving' | 'blocked' | Obstructed> {
  const begunMs = clock.monotonicMs()
  let moved = { progress: '', atMs: begunMs }
  for (let elapsedMs = 0; ; elapsedMs = clock.monotonicMs() - begunMs) {
    // The probe timeout and the polling interval grow with the elapsed time. On a slow machine, probes thus get more
    // time and take less CPU from the nodes.
    const probeMs = Math.min(Math.max(PROBE_MS, elapsedMs / 2), STUCK_MS / 4)
    const states = await Promise.all(nodes.map((node) => node.state(probeMs)))
    const awaited = AWAITED.flatMap(([state, text]) => {
      const ids = nodes.filter((_, i) => states[i] === state).map(({ id }) => id)
      return ids.length === 0 ? [] : text(ids.join(', '))
    }).join(', and for ')
    if (awaited === '') return states.includes('blocked') ? 'blocked' : 'serving'
    const obstacles = states.flatMap((state, i): Obstructed[] => {
      const node = nodes[i]
      const obstacle = state === 'serving' ? undefined : node?.obstacle(state)
      return node === undefined || obstacle === undefined ? [] : [{ ...obstacle, id: node.id }]
    })
    const final = obstacles.find(({ kind }) => kind !== 'passing')
    if (final !== undefined) return final
    const causes = obstacles.map(({ id, reason }) => `${id}: ${reason}`)

    const nowMs = clock.monotonicMs()
    const progress = `${awaited} ${states.map((state, i) => nodes[i]?.progress(state))}`
    if (progress !== moved.progress) moved = { progress, atMs: nowMs }
    const limitMs = states.includes('starting') || states.includes('waiting') ? STUCK_MS : STALLED_MS
    if (nowMs - moved.atMs > limitMs) {
      const logs = nodes
        .filter((_, i) => states[i] !== 'serving')
        .map(({ id, logFile }) => `${id}: ${logFile}`)
      const head = `Gave up waiting for ${awaited}, after ${limitMs / 60_000} minutes without progress. The logs say why:`
      throw new CacheError('INTERNAL', [head, ...logs, ...causes].join('\n'))
    }
    if (nowMs - begunMs >= SILENT_MS) say(`waiting for ${awaited}`, causes)
    await sleep(scheduler, Math.min(POLL_MS + elapsedMs / 20, POLL_MS_MAX), signal)
  }
}
