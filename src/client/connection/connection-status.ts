/**
 * Holds the state of a client's connection to the cluster, and emits the events of `cache.on`.
 *
 * Listeners run in order at the end of the event-loop turn, so they can safely call the client. An exception that a
 * listener throws becomes an uncaught exception, as with EventTarget, and affects neither other listeners nor the
 * client.
 */

import { type CacheError, invalidArgument, quoteKey } from '../../kernel/errors.ts'
import { shown } from '../../kernel/option-checks.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import type { Mismatch } from '../codecs/value-format.ts'
import type { Invalidation } from '../near-caches/near-caches.ts'
import type { LostRemoval } from '../removals/removal.ts'

/**
 * `connecting`: no node has answered yet. `degraded`: some nodes do not answer, others do. `disconnected`: no node
 * answers. A node that only refuses calls, as after the loss of the majority, does not count as answering.
 */
export type ConnectionState = 'connecting' | 'connected' | 'degraded' | 'disconnected' | 'closed'

/** The events of `cache.on` that report the state of the connection. */
export type ConnectionEvent = 'connected' | 'degraded' | 'disconnected' | 'closed'

/** A failure of `getOrSet` that no caller gets: a load in the background, or a value that could not be stored. */
export interface LoaderError {
  readonly key: string
  readonly error: unknown
}

/** A value that `getOrSet` loaded and returned, but could not store. */
export interface NotStored {
  readonly region: string
  readonly key: string
  /**
   * - `superseded`: the entry or one of its tags changed during the load, or the load passed to another caller or node.
   * - `late`: the load took longer than 30 s, and the call has no `hardTimeout` that allows it.
   * - `unavailable`: the cluster did not answer in time. It may have stored the value all the same.
   * - `refused`: the value or its options can't be stored.
   */
  readonly reason: 'superseded' | 'late' | 'unavailable' | 'refused'
  readonly error?: unknown
}

/** Writes that did not reach the store of a region. They stay in the cluster, unless a write-through was refused. */
export interface StoreError {
  readonly region: string
  /** The keys of the writes. The list is empty if the flush failed before it had read any keys. */
  readonly keys: readonly string[]
  /** Its `cause` is the store's own error. */
  readonly error: CacheError
}

/** What listeners of an event receive. */
export interface EventDetails {
  readonly connected: undefined
  readonly degraded: undefined
  readonly disconnected: undefined
  readonly closed: undefined
  /** The client has adopted a cluster that was created anew. */
  readonly newCluster: undefined
  readonly loaderError: LoaderError
  readonly notStored: NotStored
  readonly mismatch: Mismatch
  readonly storeError: StoreError
  readonly removalLost: LostRemoval
  readonly tokenError: unknown
  readonly invalidation: Invalidation
}

const EVENTS: readonly string[] = [
  'connected',
  'degraded',
  'disconnected',
  'closed',
  'loaderError',
  'notStored',
  'tokenError',
  'invalidation',
  'mismatch',
  'storeError',
  'removalLost',
  'newCluster',
] satisfies (keyof EventDetails)[]
/** More listeners of one event than this are probably a leak. The same number as EventEmitter's. */
const LISTENER_WARNING_THRESHOLD = 10
/** The most causes that one client warns of. */
const WARNINGS_MAX = 256

const LOST_REMOVAL_REASONS: Readonly<Record<LostRemoval['reason'], string>> = {
  limit: 'too many removals have failed',
  refused: 'the cluster has refused the repeat',
  closed: 'the client was closed',
}

interface Registration {
  readonly listener: (detail: unknown) => void
  removed: boolean
}

const EVENTS_AFTER_CLOSE: ReadonlySet<string> = new Set([
  'storeError',
  'notStored',
  'loaderError',
  'removalLost',
])

export class ConnectionStatus {
  readonly #listeners = new Map<string, Set<Registration>>()
  /** How many stored values did not fit their schema or version, by region name. */
  readonly #mismatchCounts = new Map<string, number>()
  readonly #scheduler: Scheduler
  #hasWarnedOfLeak = false
  readonly #warnedCauses = new Set<string>()
  #state: ConnectionState = 'connecting'

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler
  }

  get state(): ConnectionState {
    return this.#state
  }

  /** Returns a function that removes the listener. @throws CacheError INVALID_ARGUMENT. */
  on<E extends keyof EventDetails>(event: E, listener: (detail: EventDetails[E]) => void): () => void {
    if (!EVENTS.includes(event))
      throw invalidArgument(`there is no event ${shown(event)}; there are: ${EVENTS.join(', ')}`)
    if (typeof listener !== 'function')
      throw invalidArgument(`cache.on('${event}', listener) needs a function as listener`)
    const listeners = this.#listeners.getOrInsertComputed(event, () => new Set())
    const registration = { listener: listener as Registration['listener'], removed: false }
    listeners.add(registration)
    if (listeners.size > LISTENER_WARNING_THRESHOLD && !this.#hasWarnedOfLeak) {
      this.#hasWarnedOfLeak = true
      process.emitWarning(
        `${listeners.size} listeners wait for '${event}' of one ringcache client, probably a leak: call the function that cache.on returns when you no longer need a listener`,
        'MaxListenersExceededWarning',
      )
    }
    return () => {
      registration.removed = true
      listeners.delete(registration)
    }
  }

  setState(state: ConnectionState): void {
    if (state === this.#state || this.#state === 'closed') return
    this.#state = state
    this.#emit(state)
    if (state !== 'closed') return
    // Listeners for failures stay, because the last flush and the background writes of `returnEarly` may still fail.
    for (const event of this.#listeners.keys())
      if (!EVENTS_AFTER_CLOSE.has(event)) this.#listeners.delete(event)
  }

  clusterReplaced(): void {
    this.#emit('newCluster')
  }

  reportLoaderError(detail: LoaderError): void {
    const { key, error } = detail
    this.#emitFailure(
      'loaderError',
      detail,
      error,
      (reason) => `getOrSet of ${quoteKey(key)} failed in the background (${reason})`,
    )
  }

  /** Reports a loaded value that cannot be stored. */
  reportRefusedValue(detail: LoaderError): void {
    const { key, error } = detail
    // Keys, paths and numbers differ between occurrences of the same mistake.
    const cause = String(error)
      .replaceAll(/"(?:[^"\\]|\\.)*"/g, '')
      .replaceAll(/the value\S*|\d+/g, '')
      .slice(0, 200)
    this.#emitFailure(
      'loaderError',
      detail,
      error,
      (reason) =>
        `getOrSet could not store the value of ${quoteKey(key)}, and will load it again (${reason})`,
      cause,
    )
  }

  /** Emits a process warning, unless this client has warned of the cause before. */
  warnOnce(cause: string, message: string): void {
    if (this.#warnedCauses.has(cause) || this.#warnedCauses.size >= WARNINGS_MAX) return
    this.#warnedCauses.add(cause)
    process.emitWarning(message, 'CacheWarning')
  }

  reportStoreError(detail: StoreError): void {
    const { region, error } = detail
    this.#emitFailure(
      'storeError',
      detail,
      error,
      (reason) => `writes of the region ${region} were not flushed (${reason})`,
    )
  }

  reportLostRemoval(detail: LostRemoval): void {
    const { region, reason } = detail
    this.#emitFailure(
      'removalLost',
      detail,
      LOST_REMOVAL_REASONS[reason],
      (text) =>
        `a removal that failed in an outage is not repeated (${text}), so the region ${region} may keep old values until they expire or you clear it`,
      `removalLost ${reason} ${region}`,
    )
  }

  notStored(detail: NotStored): void {
    this.#emit('notStored', detail)
  }

  reportMismatch(detail: Mismatch): void {
    this.#mismatchCounts.set(detail.region, this.mismatchesOf(detail.region) + 1)
    this.#emit('mismatch', detail)
  }

  /**
   * How many stored values of the region this client treated as misses, because they did not fit its schema or version.
   */
  mismatchesOf(region: string): number {
    return this.#mismatchCounts.get(region) ?? 0
  }

  reportTokenError(error: unknown): void {
    this.#emitFailure(
      'tokenError',
      error,
      error,
      (reason) => `the function auth.token failed (${reason}) and is called again`,
    )
  }

  /** The function that emits `invalidation` events of the near cache, or undefined while they have no listener. */
  get invalidationListener(): ((event: Invalidation) => void) | undefined {
    return (this.#listeners.get('invalidation')?.size ?? 0) > 0 ? this.#emitInvalidation : undefined
  }

  readonly #emitInvalidation = (event: Invalidation): void => this.#emit('invalidation', event)

  /** Emits a failure event. If it has no listener, the first failure of each cause becomes a process warning instead. */
  #emitFailure(
    event: keyof EventDetails,
    detail: unknown,
    error: unknown,
    describeFailure: (reason: string) => string,
    cause: string = event,
  ): void {
    if ((this.#listeners.get(event)?.size ?? 0) > 0) this.#emit(event, detail)
    else {
      const reason = error instanceof Error ? error.message : String(error)
      this.warnOnce(
        cause,
        `${describeFailure(reason)}: listen to cache.on('${event}') to learn of such failures`,
      )
    }
  }

  #emit(event: string, detail?: unknown): void {
    for (const registration of this.#listeners.get(event) ?? []) {
      this.#scheduler.endOfTurn(() => {
        if (!registration.removed) registration.listener(detail)
      })
    }
  }
}
