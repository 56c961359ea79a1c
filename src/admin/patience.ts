/**
 * Decides how long the admin client waits for a cluster operation, such as a drain or a rebalance. There is no time
 * limit as long as the operation makes progress, however slowly.
 *
 * Every few seconds, the client asks the cluster what is delaying the operation (R164). If only an operator can remove
 * the cause, the wait for a drain or a rebalance ends at once.
 *
 * After a minute without progress, the client checks whether the delay may end by itself, which is possible while the
 * cluster is working on partitions or a node is missing. If so, the client waits for up to `STALLED_MS` without
 * progress. Otherwise the wait ends.
 */

import { CacheError, toCacheError } from '../kernel/errors.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import type { FindingMessage } from '../wire/services/admin.ts'
import type { AdminLink } from './link.ts'

const STUCK_MS = 60_000
/**
 * The longest time that the client waits without progress. The time is long enough for the cluster to give up on a
 * failed node and start recreating its copies on other nodes.
 */
const STALLED_MS = 15 * 60_000
/**
 * How long the client waits for a process manager to restart a crashed node (decision 0041 in
 * docs/internals/decisions).
 */
const RESTART_MS = 10_000
const RETRY_MS = 500
/**
 * The codes of cluster health problems that may resolve without an operator. For example, a missing node may be
 * restarting.
 */
const TRANSIENT_FINDINGS: readonly string[] = [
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
/** The codes of cluster health problems that delay every kind of operation, even one that seems to make progress. */
export const DANGERS: readonly string[] = [
  'voters-unwritable',
  'disks-unwritable',
  'node-duplicated',
  'links-cut',
]
/**
 * The codes of cluster health problems that are shown to the caller as causes of delay, even while the operation makes
 * progress. For example, some partitions can keep moving while others wait for a failed node, or while a node pauses
 * repeatedly.
 */
const CAUSES_DESPITE_PROGRESS: readonly string[] = [...DANGERS, 'node-unsteady', 'moves-need-node']
/**
 * The codes of cluster health problems that are shown to the caller as causes of delay when the operation makes no
 * progress.
 */
const CAUSES: readonly string[] = [
  ...CAUSES_DESPITE_PROGRESS,
  'voters-lost',
  'nodes-failed',
  'nodes-silent',
  'node-waiting',
  'partitions-lost',
  'rebalance-paused',
  'moves-waiting',
]

export class WaitMonitor {
  readonly #link: AdminLink
  readonly #signal: AbortSignal | undefined
  #state: string | undefined
  #movedMs = 0
  #checkedMs = 0
  #askedMs: number
  /**
   * The time since which partition moves have been blocked by a node that is not running, or undefined if the latest
   * cluster check found no such problem.
   */
  #absentSinceMs: number | undefined
  #findings: readonly FindingMessage[] = []

  constructor(link: AdminLink, signal: AbortSignal | undefined) {
    this.#link = link
    this.#signal = signal
    this.#askedMs = link.clock.monotonicMs()
  }

  /** The reasons why the work is delayed, as of the last call of `pause`. */
  get causes(): string[] {
    const isStill = this.#link.clock.monotonicMs() - this.#movedMs >= CAUSES_MS
    return this.#findings
      .filter(({ code }) => (isStill ? CAUSES : CAUSES_DESPITE_PROGRESS).includes(code))
      .map(({ message }) => message)
      .filter((message) => this.#state?.includes(message) !== true)
  }

  /**
   * Throws if the partition moves that the caller is waiting for cannot finish. Call this method before each `pause` of
   * such a wait.
   *
   * If the moves need a node that had already failed when the wait began, the method throws at once. If the node fails
   * later, or the majority of voters is lost, the method allows `RESTART_MS` for a restart before it throws.
   * @param nodeId the node that is being emptied, or undefined to wait for all moves
   * @throws CacheError TIMEOUT if the moves cannot finish without an operator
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
   * Sleeps until the next progress poll.
   * @param state a description of the remaining work. Any change of this text counts as progress.
   * @throws CacheError TIMEOUT if further waiting is pointless, or ABORTED if the signal is aborted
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

  /**
   * Runs a query, and retries it for up to a minute while no node answers, because the only known node may be slow or
   * restarting.
   */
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

  /** Refreshes the findings of the cluster check. A failure is ignored, because the wait can continue without them. */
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
    const mayPass = findings.some(({ code }) => TRANSIENT_FINDINGS.includes(code))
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

/** Extracts the ids of the failed nodes from the message of a `moves-need-node` finding. */
function failedIn(message: string): string[] {
  return /\(failed: ([^)]+)\)/.exec(message)?.[1]?.split(', ') ?? []
}
