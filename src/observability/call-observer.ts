/** The interface through which a client reports its work to tracers, and the messages that the tracers receive. */

import type { ErrorCode } from '../kernel/errors.ts'

/** The common fields of the messages on the channels `ringcache:call`, `ringcache:load` and `ringcache:store`. */
export interface WorkMessage {
  readonly region: string
  /** The key without the `keyPrefix`, or undefined if the work involves many keys. */
  readonly key: string | undefined
  /**
   * A subscriber of the `start` event can set this wrapper, so that the work runs in the subscriber's async context.
   * The wrapper must call `work` exactly once, synchronously.
   */
  around?: <T>(work: () => T) => T
  /** The result of the work, which is set before the `asyncStart` event is published. */
  result?: unknown
  /** The error of failed work, which is set before the `error` event is published. */
  error?: unknown
}

/** Describes one cache call that the application makes. Calls that the near cache answers are reported too. */
export interface CallMessage extends WorkMessage {
  /** The name of the called method, such as `get` or `atomic.execute`. */
  readonly method: string
}

/** A run of the loader of `getOrSet` or `getOrSetMany`. */
export interface LoadMessage extends WorkMessage {
  readonly keyCount: number
}

/**
 * Describes a call to a region's backing store. With `load` and `write`, a cache call is waiting for the store. `flush`
 * writes a write-behind batch, outside any cache call.
 */
export interface StoreMessage extends LoadMessage {
  readonly method: 'load' | 'write' | 'flush'
}

/** A call is about to send operations to nodes. Published on `ringcache:send`, in the call's async context. */
export interface SendMessage {
  /** A callback that a subscriber may set to receive each node's timings as its response arrives. It must not throw. */
  timed?: (part: NodePart) => void
}

/** The timings that a node measured for one operation. */
export interface NodePart {
  readonly node: string
  readonly address: string
  readonly isWrite: boolean
  /** The time from the arrival of the request to the start of the operation. */
  readonly queueMs: number
  /**
   * The time from the start of the operation to its response, including any wait for replicas or for another caller's
   * load.
   */
  readonly workMs: number
  /** Why the node refused the operation. The client may try again. */
  readonly refusal: ErrorCode | undefined
}

/**
 * Observes a client's calls. Each method that takes `run` calls it exactly once, synchronously, and passes on its
 * outcome.
 */
export interface CallObserver {
  /** Whether any subscriber listens to calls. The client reads this property for every call, so it must be cheap. */
  readonly seesCalls: boolean
  call<T>(message: CallMessage, run: () => Promise<T>): Promise<T>
  load<T>(message: LoadMessage, run: () => Promise<T>): Promise<T>
  store<T>(message: StoreMessage, run: () => Promise<T>): Promise<T>
  /** Returns the callback for the nodes' timings of the current call, or undefined if no subscriber wants them. */
  send(): SendMessage['timed']
}
