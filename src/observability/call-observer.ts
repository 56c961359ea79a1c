/** The port through which a client shows its work to tracers, and the messages that they get. */

import type { ErrorCode } from '../kernel/errors.ts'

/** What the messages of `ringcache:call`, `ringcache:load` and `ringcache:store` have in common. */
export interface WorkMessage {
  readonly region: string
  /** Without the `keyPrefix`. Undefined for work on many keys. */
  readonly key: string | undefined
  /** A subscriber of `start` may set this to run the work in a context of its own. It must call `work` once, at once. */
  around?: <T>(work: () => T) => T
  /** Set before `asyncStart`. */
  result?: unknown
  /** Set before `error`. */
  error?: unknown
}

/** A call of the application, hits of the near cache included. */
export interface CallMessage extends WorkMessage {
  /** Such as `get` or `atomic.execute`. */
  readonly method: string
}

/** A run of the loader of `getOrSet` or `getOrSetMany`. */
export interface LoadMessage extends WorkMessage {
  readonly keyCount: number
}

/** `load` and `write`: a call waits for the store of its region. `flush`: a batch of write-behind, outside of any call. */
export interface StoreMessage extends LoadMessage {
  readonly method: 'load' | 'write' | 'flush'
}

/** A call is about to send operations to nodes. Published on `ringcache:send`, in the call's async context. */
export interface SendMessage {
  /** A subscriber that sets this gets the times of the nodes, as their answers arrive. It must not throw. */
  timed?: (part: NodePart) => void
}

/** What a node measured of one operation. */
export interface NodePart {
  readonly node: string
  readonly address: string
  readonly isWrite: boolean
  /** From the arrival of the request to the start of the operation. */
  readonly queueMs: number
  /** From there to the answer, with any wait for replicas or for the load of another caller. */
  readonly workMs: number
  /** Why the node refused the operation. The client may try again. */
  readonly refusal: ErrorCode | undefined
}

/** Each method that takes `run` calls it once, at once, and settles as that does. */
export interface CallObserver {
  /** Whether anybody listens to calls. Read for each call, so it must be cheap. */
  readonly seesCalls: boolean
  call<T>(message: CallMessage, run: () => Promise<T>): Promise<T>
  load<T>(message: LoadMessage, run: () => Promise<T>): Promise<T>
  store<T>(message: StoreMessage, run: () => Promise<T>): Promise<T>
  /** Who wants the times of the nodes for the present call, if anybody. */
  send(): SendMessage['timed']
}
