/**
 * Reports when nodes go down and come back. While there are listeners, the watcher polls every node for its list of
 * members, and follows the majority of the answers. The watcher therefore depends on no single node, and a lagging or
 * isolated node cannot make another node seem to go down twice. Watching also works when the cluster has lost its
 * majority and commits nothing.
 *
 * The events `nodeDown` and `nodeRecovered` alternate for each node. A restart between two polls emits both events.
 */

import { type CacheError, invalidArgument, toCacheError } from '../kernel/errors.ts'
import { shown } from '../kernel/option-checks.ts'
import type { Timer } from '../kernel/scheduler.ts'
import type { ListNodesReply, NodeViewMessage } from '../wire/services/admin.ts'
import type { AdminLink } from './link.ts'

/** Maps each event to the argument that its listeners receive: the id of the node, or the error. */
export interface AdminEvents {
  readonly nodeDown: string
  readonly nodeRecovered: string
  /**
   * Emitted when the nodes refuse the polling requests, for example because the token has expired. The client keeps
   * polling.
   */
  readonly error: CacheError
}

const EVENTS: readonly string[] = ['nodeDown', 'nodeRecovered', 'error'] satisfies (keyof AdminEvents)[]
const POLL_MS = 500
/** The time limit for a node's answer. A hanging node delays each poll by this time. */
const ANSWER_MS = 2000
/** All nodes count as down after this many consecutive polls without any answer. */
const SILENT_POLLS = 3
const DOWN = Symbol('down')

export class NodeWatch {
  readonly #link: AdminLink
  readonly #listeners = new Set<{ readonly event: string; readonly listener: (detail: never) => void }>()
  /** The last known state of each node, keyed by node id: the node's incarnation while it is up, and otherwise DOWN. */
  readonly #states = new Map<string, string | typeof DOWN>()
  #timer: Timer | undefined
  #silentPolls = 0
  #isRefused = false

  constructor(link: AdminLink) {
    this.#link = link
  }

  on<E extends keyof AdminEvents>(event: E, listener: (detail: AdminEvents[E]) => void): () => void {
    if (!EVENTS.includes(event))
      throw invalidArgument(`there is no event ${shown(event)}; there are: ${EVENTS.join(', ')}`)
    if (typeof listener !== 'function')
      throw invalidArgument(`admin.on('${event}', listener) needs a function as listener`)
    const registration = { event, listener }
    this.#listeners.add(registration)
    if (this.#timer === undefined) {
      // Initialize the node states from the last known list of members, so that `nodeDown` is also emitted for a node
      // that dies before the first poll.
      this.#states.clear()
      this.#observe([{ nodes: this.#link.nodes.members }])
      this.#pollAfter(0)
    }
    return () => {
      this.#listeners.delete(registration)
      if (this.#listeners.size === 0) this.close()
    }
  }

  close(): void {
    this.#listeners.clear()
    this.#timer?.cancel()
    this.#timer = undefined
  }

  #pollAfter(delayMs: number): void {
    const timer = this.#link.scheduler.after(delayMs, () => {
      void this.#ask()
        .catch(toCacheError)
        .then((result) => {
          if (this.#timer !== timer) return
          this.#pollAfter(POLL_MS)
          if (result instanceof Error) this.#failed(result)
          else this.#observe(result)
        })
    })
    this.#timer = timer
  }

  async #ask(): Promise<readonly ListNodesReply[]> {
    const { nodes } = this.#link
    const listed = await nodes.list(ANSWER_MS)
    // Ask every node for its list of members, and fall back to `listed` if that fails. This process may be able to
    // reach only the addresses that the user has supplied.
    const all = await nodes.ask('listNodes', () => ({}), ANSWER_MS).catch(() => undefined)
    return all?.answers ?? [{ nodes: listed }]
  }

  #observe(answers: readonly ListNodesReply[]): void {
    this.#silentPolls = 0
    this.#isRefused = false
    const views = answers.flatMap(({ nodes }) => nodes)
    const ids = new Set(views.map(({ nodeId }) => nodeId))
    for (const nodeId of this.#states.keys()) if (!ids.has(nodeId)) this.#states.delete(nodeId)
    for (const nodeId of ids) {
      const votes = views.filter((view) => view.nodeId === nodeId).map(stateOf)
      const state = votes.find((vote) => 2 * votes.filter((one) => one === vote).length > answers.length)
      if (state !== undefined) this.#change(nodeId, state)
    }
  }

  #failed(error: CacheError): void {
    if (error.code !== 'UNAVAILABLE' && error.code !== 'TIMEOUT') {
      if (!this.#isRefused && !this.#emit('error', error))
        process.emitWarning(`nodes cannot be watched: ${error.message}`, 'CacheWarning')
      this.#isRefused = true
    } else if (++this.#silentPolls === SILENT_POLLS) {
      for (const nodeId of this.#states.keys()) this.#change(nodeId, DOWN)
    }
  }

  #change(nodeId: string, state: string | typeof DOWN): void {
    const before = this.#states.get(nodeId)
    this.#states.set(nodeId, state)
    if (before === undefined || before === state) return
    if (before !== DOWN) this.#emit('nodeDown', nodeId)
    if (state !== DOWN) this.#emit('nodeRecovered', nodeId)
  }

  /**
   * Calls each listener in a separate task, so that a listener's exception surfaces as uncaught and does not affect the
   * other listeners.
   * @returns whether the event has any listeners
   */
  #emit<E extends keyof AdminEvents>(event: E, detail: AdminEvents[E]): boolean {
    const listeners = [...this.#listeners].filter((one) => one.event === event)
    for (const one of listeners) {
      // The cast is safe, because `on` registered this listener for this event's type of detail.
      this.#link.scheduler.endOfTurn(() => this.#listeners.has(one) && one.listener(detail as never))
    }
    return listeners.length > 0
  }
}

/**
 * Returns the node's incarnation if it is alive, DOWN if it is down, and undefined if it is only suspected or its
 * liveness is unknown.
 */
function stateOf({ state, liveness, incarnation }: NodeViewMessage): string | typeof DOWN | undefined {
  if (state === 'failed' || liveness === 'dead' || liveness === 'left') return DOWN
  return liveness === 'alive' ? incarnation : undefined
}
