/**
 * The error class for everything that ringcache reports. docs/reference/errors.md lists every code.
 *
 * - `code` says what happened, and the message says what to do next.
 * - `retryable` says whether the same call can safely be repeated.
 * - `outcome` is `none` if the call changed nothing, and `unknown` if it may have changed something.
 */

import type { Version } from './entry-version.ts'
import { shareClass } from './shared-classes.ts'

export interface ErrorKind {
  /** The code's number in the wire protocol, from 1 to 255. Numbers are never reused. */
  readonly wire: number
  /** gRPC status code reported for unary calls (https://grpc.io/docs/guides/status-codes/). */
  readonly grpcStatus: number
  /** Whether the same call may succeed when repeated unchanged. */
  readonly retryable: boolean
}

export type ErrorCode =
  | 'INVALID_ARGUMENT'
  | 'KEY_TOO_LARGE'
  | 'VALUE_TOO_LARGE'
  | 'UNKNOWN_REGION'
  | 'WRONG_TYPE'
  | 'UNSUPPORTED'
  | 'PROTOCOL_ERROR'
  | 'VERSION_MISMATCH'
  | 'WRONG_CLUSTER'
  | 'NOT_PRIMARY'
  | 'NO_ROLE'
  | 'STALE_EPOCH'
  | 'NOT_READY'
  | 'OVERLOADED'
  | 'NOT_ENOUGH_REPLICAS'
  | 'UNAVAILABLE'
  | 'TIMEOUT'
  | 'OUTCOME_UNKNOWN'
  | 'ABORTED'
  | 'CLOSED'
  | 'STALE_OPERATION'
  | 'SERIALIZATION'
  | 'UNAUTHENTICATED'
  | 'PERMISSION_DENIED'
  | 'CONFIGURATION'
  | 'INTERNAL'
  | 'CONDITION_FAILED'
  | 'DATA_LOSS'
  | 'STORAGE_FAILED'
  | 'LOCK_TIMEOUT'
  | 'LOCK_LOST'
  | 'INCOMPLETE'

/** The properties of each error code. docs/reference/errors.md explains how to handle each code. */
export const ERROR_KINDS: Readonly<Record<ErrorCode, ErrorKind>> = {
  /** The request is invalid and will fail again. */
  INVALID_ARGUMENT: { wire: 1, grpcStatus: 3, retryable: false },
  KEY_TOO_LARGE: { wire: 2, grpcStatus: 3, retryable: false },
  VALUE_TOO_LARGE: { wire: 3, grpcStatus: 3, retryable: false },
  UNKNOWN_REGION: { wire: 4, grpcStatus: 5, retryable: false },
  /** The stored value has the wrong type for the operation (increment of a value that is not a counter). */
  WRONG_TYPE: { wire: 5, grpcStatus: 9, retryable: false },
  UNSUPPORTED: { wire: 6, grpcStatus: 12, retryable: false },
  /** The received bytes are not a valid frame; the connection is closed. */
  PROTOCOL_ERROR: { wire: 7, grpcStatus: 3, retryable: false },
  /** The two ends have no protocol version in common. */
  VERSION_MISMATCH: { wire: 8, grpcStatus: 9, retryable: false },
  /** The node does not belong to the cluster that this client first connected to. */
  WRONG_CLUSTER: { wire: 9, grpcStatus: 9, retryable: false },
  /** The node is not the partition's primary. Send the request to the primary that the topology names. */
  NOT_PRIMARY: { wire: 10, grpcStatus: 9, retryable: true },
  /**
   * The node holds no replica of this partition. Either it has restarted and has no role yet, or it was never assigned
   * the partition.
   */
  NO_ROLE: { wire: 11, grpcStatus: 14, retryable: true },
  /** The partition epoch in the request differs from the node's epoch for that partition. */
  STALE_EPOCH: { wire: 12, grpcStatus: 9, retryable: true },
  /** No topology is committed yet: the cluster is still starting. */
  NOT_READY: { wire: 13, grpcStatus: 14, retryable: true },
  /** A queue, a table or memory is full. Nothing happened; retry later. */
  OVERLOADED: { wire: 14, grpcStatus: 8, retryable: true },
  /** Fewer replicas are in sync than the write requires. Nothing happened. */
  NOT_ENOUGH_REPLICAS: { wire: 15, grpcStatus: 14, retryable: true },
  /** The node cannot be reached. The call was not sent. */
  UNAVAILABLE: { wire: 16, grpcStatus: 14, retryable: true },
  /** The deadline passed before the call took effect; it will not take effect later. */
  TIMEOUT: { wire: 17, grpcStatus: 4, retryable: true },
  /** The write may or may not have taken effect; read the key to find out. */
  OUTCOME_UNKNOWN: { wire: 18, grpcStatus: 2, retryable: false },
  /** The caller's AbortSignal fired before the call took effect. */
  ABORTED: { wire: 19, grpcStatus: 1, retryable: false },
  /** The client, node or stream was closed. */
  CLOSED: { wire: 20, grpcStatus: 14, retryable: false },
  /** The operation was retried too late: the node no longer stores the outcome for this operation id. */
  STALE_OPERATION: { wire: 21, grpcStatus: 9, retryable: false },
  /** A value could not be encoded or decoded. */
  SERIALIZATION: { wire: 22, grpcStatus: 3, retryable: false },
  UNAUTHENTICATED: { wire: 23, grpcStatus: 16, retryable: false },
  PERMISSION_DENIED: { wire: 24, grpcStatus: 7, retryable: false },
  CONFIGURATION: { wire: 25, grpcStatus: 3, retryable: false },
  /** A bug in ringcache: please report it. */
  INTERNAL: { wire: 26, grpcStatus: 13, retryable: false },
  /** One write of a batch was skipped because its condition (`when` in an entry of `mset`) did not hold. */
  CONDITION_FAILED: { wire: 27, grpcStatus: 9, retryable: false },
  /** Stored data differs from what was written: damaged, truncated or partly missing. */
  DATA_LOSS: { wire: 28, grpcStatus: 15, retryable: false },
  /** A disk or other storage is full, read-only or failing. */
  STORAGE_FAILED: { wire: 29, grpcStatus: 14, retryable: true },
  /** Other clients held the lock for the call's whole waiting time. */
  LOCK_TIMEOUT: { wire: 30, grpcStatus: 4, retryable: true },
  /** The lock ended before its holder released it: another client may have it. */
  LOCK_LOST: { wire: 31, grpcStatus: 10, retryable: false },
  /** A long operation ended without doing all its work. `report` of the error says what it has done. */
  INCOMPLETE: { wire: 32, grpcStatus: 10, retryable: false },
}

const codeByWire: readonly (ErrorCode | undefined)[] = (() => {
  const table: (ErrorCode | undefined)[] = []
  for (const [code, kind] of Object.entries(ERROR_KINDS)) table[kind.wire] = code as ErrorCode
  return table
})()

/** Returns the error code with this wire number, or `INTERNAL` if the number is unknown. */
export function errorCodeFromWire(wire: number): ErrorCode {
  return codeByWire[wire] ?? 'INTERNAL'
}

/**
 * How a connection failed. `refused`: nothing listens at the address. `reset`: an established stream broke, or the peer
 * disappeared without closing it. `timeout`: no answer, because of a network partition, a hang or a slow peer.
 */
export type ConnectionFailure = 'refused' | 'reset' | 'timeout'

export interface ErrorDetails {
  readonly cause?: unknown
  /** The kind of connection failure that caused the error, if it is known. */
  readonly failure?: ConnectionFailure | undefined
  /** The node that answered, or could not be reached. */
  readonly node?: string | undefined
  readonly key?: string | undefined
  readonly operation?: string | undefined
  readonly done?: number | undefined
  readonly results?: ReadonlyMap<string, Version | CacheError> | undefined
  readonly report?: object | undefined
}

/**
 * The error codes after which a call may have had an effect. LOCK_LOST is included because the function that the lock
 * protected has already run.
 */
const UNKNOWN: ReadonlySet<ErrorCode> = new Set(['OUTCOME_UNKNOWN', 'INTERNAL', 'LOCK_LOST', 'INCOMPLETE'])
/** Longest `key` of an error, in characters. No valid key is longer. */
const KEY_SHOWN_MAX = 1024

export class CacheError extends Error {
  static {
    shareClass(CacheError, 'CacheError')
  }

  override readonly name: string = 'CacheError'
  readonly code: ErrorCode
  readonly node: string | undefined
  /** The key that the failure concerns. A key that exceeds the maximum key length is truncated. */
  readonly key: string | undefined
  /** The method of the client that failed, such as `get`. */
  readonly operation: string | undefined
  /** How many entries `mset` had stored, or `mdelete` or `clear` had deleted, when it failed. */
  readonly done: number | undefined
  readonly failure: ConnectionFailure | undefined
  /** These two fields are private, so that logging the error does not print results for thousands of keys. */
  readonly #results: ReadonlyMap<string, Version | CacheError> | undefined
  readonly #report: object | undefined

  constructor(code: ErrorCode, message: string, details: ErrorDetails = {}) {
    super(withoutPasswords(message), details.cause === undefined ? undefined : { cause: details.cause })
    this.code = code
    this.node = details.node && withoutPasswords(details.node)
    this.key = cut(details.key, KEY_SHOWN_MAX)
    this.operation = details.operation
    this.done = details.done
    this.failure = details.failure
    this.#results = details.results
    this.#report = details.report
  }

  /** The report of an operation that failed with INCOMPLETE. It has the type with which the call would have resolved. */
  get report(): object | undefined {
    return this.#report
  }

  /**
   * The result for each key of an `mset` in which entries failed: the key's new version, or its own error. It is
   * `undefined` for other errors, also if the list or the options of an `mset` were invalid.
   */
  get results(): ReadonlyMap<string, Version | CacheError> | undefined {
    return this.#results
  }

  /** Whether the same call may succeed when repeated. Never true when a write may have taken effect unnoticed. */
  get retryable(): boolean {
    return ERROR_KINDS[this.code].retryable
  }

  /**
   * `none` if the call certainly had no effect. `unknown` if it may have had an effect, or was partly completed (see
   * `done`).
   */
  get outcome(): 'none' | 'unknown' {
    if (this.done !== undefined && this.done > 0) return 'unknown'
    return hasUnknownOutcome(this.code) ? 'unknown' : 'none'
  }
}

/** Returns whether an operation that failed with this code may have had an effect. */
export function hasUnknownOutcome(code: ErrorCode): boolean {
  return UNKNOWN.has(code)
}

/** Quotes a key for an error message, and truncates it if it is long. */
export function quoteKey(key: string): string {
  return JSON.stringify(cut(key, 80))
}

function cut<T extends string | undefined>(text: T, length: number): T | string {
  return text === undefined || text.length <= length ? text : `${text.slice(0, length)}…`
}

/** Returns a CacheError unchanged, and wraps any other error in a CacheError with the code INTERNAL. */
export function toCacheError(error: unknown): CacheError {
  if (error instanceof CacheError) return error
  const text = error instanceof Error ? error.message : String(error)
  return new CacheError('INTERNAL', `unexpected failure: ${text}`, { cause: error })
}

/** Returns the report of a long operation, also if the operation rejects with INCOMPLETE. */
export async function reportOf<Report extends object>(operation: Promise<Report>): Promise<Report> {
  try {
    return await operation
  } catch (error) {
    if (error instanceof CacheError && error.report !== undefined) return error.report as Report
    throw error
  }
}

/** Throws a CacheError ABORTED if the signal has been aborted. */
export function throwIfAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted === true) throw abortedError(signal)
}

export function invalidArgument(message: string): CacheError {
  return new CacheError('INVALID_ARGUMENT', message)
}

export function serializationError(message: string): CacheError {
  return new CacheError('SERIALIZATION', message)
}

export function abortedError(signal: AbortSignal | undefined): CacheError {
  return new CacheError('ABORTED', 'the call was aborted before it finished', { cause: signal?.reason })
}

/** Hides the password of each URL in a message, because messages quote their input and end up in logs. */
export function withoutPasswords(message: string): string {
  if (typeof message !== 'string' || !message.includes('@')) return message
  // Digits and a slash after the colon are a port, and an `@` then belongs to the path.
  return message.replace(/(:\/\/[^\s:/[]{0,256}:)(?!\d{1,5}\/)\S{1,8192}@/g, '$1***@')
}
