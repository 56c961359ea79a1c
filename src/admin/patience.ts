/**
 * Decides how long a wait for the cluster goes on. There is no limit while the work advances, however slowly.
 *
 * Every few seconds, the wait asks the cluster what holds the work up (R164). If only an operator can remove that, a drain
 * or a rebalance ends at once.
 *
 * Once a minute has passed without progress, the wait ends if the cluster neither works on partitions nor misses a node,
 * because only an operator can change anything then. Otherwise it ends after `STALLED_MS`.
 */

import { CacheError, toCacheError } from '../kernel/errors.ts'
import { sleep } from '../kernel/sleep.ts'
import type { FindingMessage } from '../wire/admin.ts'
import type { AdminLink } from './link.ts'

const STUCK_MS = 60_000
/** Longer than the cluster waits before it places the copies of a failed node elsewhere. */
const STALLED_MS = 15 * 60_000
/** The time in which a process manager starts a crashed node again (decision 0041). */
const RESTART_MS = 10_000
const RETRY_MS = 500
/** The findings that may end without an operator. A missing node may be restarting. */
const PASSING: readonly string[] = [
  'partitions-blocked',
  'partitions-learning',
  'partitions-unsettled',
  'nodes-failed',
  'nodes-silent',
  'voters-lost',
  'moves-waiting',
  'node-unsteady',
]

const CAUSES_MS = 2000
/** Problems that hold up any work, even while its figures keep changing. */
export const DANGERS: readonly string[] = [
  'voters-unwritable',
  'disks-unwritable',
  'node-duplicated',
  'links-cut',
]
/** The figures also keep changing beside a node that keeps pausing, and while the moves that need no failed node go on. */
const CAUSES_IN_MOTION: readonly string[] = [...DANGERS, 'node-unsteady', 'moves-need-node']
/** Findings that explain work that stands still. */
const CAUSES: readonly string[] = [
  ...CAUSES_IN_MOTION,
  'voters-lost',
  'nodes-failed',
  'nodes-silent',
  'node-waiting',
  'partitions-lost',
  'rebalance-paused',
  'moves-waiting',
]

export class Patience {
  readonly #link: AdminLink
  readonly #signal: AbortSignal | undefined
  #state: string | undefined
  #movedMs = 0
  #checkedMs = 0
  #askedMs: number
  /** Since when each answer has said that the moves need a node that does not run. */
  #absentSinceMs: number | undefined
  #findings: readonly FindingMessage[] = []

  constructor(link: AdminLink, signal: AbortSignal | undefined) {
    this.#link = link
    this.#signal = signal
    this.#askedMs = link.clock.monotonicMs()
  }

  /** What holds the work up, as of the last pause. */
  get causes(): string[] {
    const isStill = this.#link.clock.monotonicMs() - this.#movedMs >= CAUSES_MS
    return this.#findings
      .filter(({ code }) => (isStill ? CAUSES : CAUSES_IN_MOTION).includes(code))
      .map(({ message }) => message)
      .filter((message) => this.#state?.includes(message) !== true)
  }

  /**
   * Call it before each pause of a wait for moves. A failed node ends a wait that begins without it at once. One that fails
   * later may be restarting, and ends it after `RESTART_MS`, as a lost majority does. A node that runs again is awaited.
   * @param nodeId the node that is being emptied; undefined: the wait is for all moves
   * @throws CacheError TIMEOUT if the moves cannot end without an operator
   */
  async requireMovable(nodeId?: string): Promise<void> {
    const isFirst = this.#state === undefined
    if (isFirst) await this.#askCauses()
    const messagesOf = (wanted: string): string[] =>
      this.#findings.filter(({ code }) => code === wanted).map(({ message }) => message)
    const isOwn = (message: string): boolean => nodeId === undefined || message.startsWith(`${nodeId} `)
    const starting = messagesOf('node-waiting').map((message) => message.split(' ')[0])
    const needs = messagesOf('moves-need-node').filter(
      (message) => isOwn(message) && !failedIn(message).some((id) => starting.includes(id)),
    )
    const absences = [...needs, ...messagesOf('voters-lost')]
    if (absences.length === 0) this.#absentSinceMs = undefined
    else this.#absentSinceMs ??= this.#askedMs
    const isOverdue = this.#askedMs - (this.#absentSinceMs ?? this.#askedMs) >= RESTART_MS
    const isGivenUp = isOverdue || (isFirst && needs.length > 0)
    const obstacles = [...messagesOf('moves-paused').filter(isOwn), ...(isGivenUp ? absences : [])]
    if (obstacles.length === 0) return
    const head = 'The wait ends, because the work cannot finish by itself:'
    throw new CacheError('TIMEOUT', [head, ...obstacles, 'It goes on once you remove the cause.'].join('\n'))
  }

  /**
   * Pauses before the next look at the work.
   * @param state says what is left to do. Each change counts as progress.
   * @throws CacheError TIMEOUT when the wait is in vain; ABORTED
   */
  async pause(delayMs: number, state: string): Promise<void> {
    const nowMs = this.#link.clock.monotonicMs()
    if (state !== this.#state) {
      this.#state = state
      this.#movedMs = nowMs
      this.#checkedMs = nowMs
    } else if (nowMs - this.#checkedMs >= STUCK_MS) {
      this.#checkedMs = nowMs
      await this.#check(state, nowMs - this.#movedMs)
    }
    await sleep(this.#link.scheduler, delayMs, this.#signal)
    if (nowMs + delayMs - this.#askedMs >= CAUSES_MS) await this.#askCauses()
  }

  /** Asks again for a minute while no node answers: the only known one may be slow, or restarting. */
  async ask<Reply>(question: () => Promise<Reply>): Promise<Reply> {
    const { clock, scheduler } = this.#link
    for (const untilMs = clock.monotonicMs() + STUCK_MS; ; await sleep(scheduler, RETRY_MS, this.#signal)) {
      try {
        return await question()
      } catch (error) {
        const { code, message } = toCacheError(error)
        if (code !== 'UNAVAILABLE' && code !== 'TIMEOUT') throw error
        if (clock.monotonicMs() >= untilMs) throw new CacheError('UNAVAILABLE', message, { cause: error })
      }
    }
  }

  /** The wait does not depend on an answer. */
  async #askCauses(): Promise<void> {
    const reply = await this.#link.nodes
      .any()
      .clusterCheck({})
      .catch(() => undefined)
    this.#findings = reply?.findings ?? []
    this.#askedMs = this.#link.clock.monotonicMs()
  }

  async #check(state: string, stalledMs: number): Promise<void> {
    const { findings } = await this.ask(() => this.#link.nodes.any().clusterCheck({}))
    const mayPass = findings.some(({ code }) => PASSING.includes(code))
    if (mayPass && stalledMs < STALLED_MS) return
    const why = mayPass
      ? `nothing has changed for ${Math.floor(stalledMs / 60_000)} minutes`
      : 'nothing has changed for a minute, and the cluster has no work under way'
    const causes = findings
      .filter(({ severity, code }) => severity !== 'info' || CAUSES.includes(code))
      .map(({ message }) => message)
      .filter((message) => !state.includes(message))
    const lines = [`The wait ends, because ${why}:`, state, ...causes]
    throw new CacheError('TIMEOUT', [...lines, 'Remove the cause, and wait again.'].join('\n'))
  }
}

/** The nodes that a finding `moves-need-node` asks for. */
function failedIn(message: string): string[] {
  return /\(failed: ([^)]+)\)/.exec(message)?.[1]?.split(', ') ?? []
}
