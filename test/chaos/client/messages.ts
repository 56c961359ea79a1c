/** The messages between the chaos runner and its client processes. */

import type { Samples } from '../../harness/open-loop.ts'

export interface ClientSettings {
  /** The index of the client, starting at 0. */
  readonly client: number
  readonly seed: number
  /** The folder that contains the `dist` folder of the build under test. */
  readonly build: string
  readonly addresses: readonly string[]
  readonly timeoutMs: number
}

export interface WorkloadSettings {
  /** The number of concurrent operations on hot keys in this client. */
  readonly workers: number
  /** Mean pause of a worker between two operations. */
  readonly thinkMs: number
  /** The number of hot keys in use at a time. The keys are replaced every `periodMs`. */
  readonly hotKeys: number
  readonly periodMs: number
  /** The time at which the first set of hot keys comes into use, in nanoseconds on the monotonic clock. */
  readonly startNs: number
  readonly historyFile: string
  /**
   * The writes per second of the ledger workload, which detects lost writes. The workload makes the same number of
   * reads.
   */
  readonly ledgerRate: number
}

export interface WorkloadResult {
  readonly operations: number
  /** The number of locks that the client has acquired. */
  readonly locks: number
  readonly unknown: number
  readonly failed: number
  /** The number of failed operations for each error code. */
  readonly codes: Readonly<Record<string, number>>
  readonly samples: Samples
  readonly ledger: LedgerCounts
  /** Descriptions of unexpected errors and of calls that took effect out of order. */
  readonly problems: readonly string[]
}

export interface LedgerCounts {
  readonly acknowledged: number
  readonly unknown: number
  readonly refused: number
  /** Descriptions of stale reads. A read is stale if it misses a write that was acknowledged before the read began. */
  readonly staleReads: readonly string[]
}

export interface LedgerVerdict {
  readonly checked: number
  /** The keys of acknowledged writes that are missing or have a wrong value. */
  readonly lost: readonly string[]
  /** The keys that could not be read in the final check. */
  readonly unread: readonly string[]
}

/** Maps each method of a client process to the types of its parameters and result. */
export interface ClientMethods {
  connect: { params: ClientSettings; result: null }
  run: { params: WorkloadSettings; result: null }
  stop: { params: null; result: WorkloadResult }
  writeCold: { params: null; result: null }
  /** Keeps changing a few of the cold entries, which the other workloads do not touch, until the next `checkCold`. */
  changeCold: { params: null; result: null }
  /** Returns the differences between the cold (rarely changed) entries in the cluster and their expected state. */
  checkCold: { params: null; result: readonly string[] }
  readLedger: { params: null; result: LedgerVerdict }
  /**
   * Checks the cluster's health from the client. `problem` is set if replicas are missing, or if a write with
   * `durability: 'all'` fails.
   */
  probe: { params: { timeoutMs: number }; result: { problem: string | undefined } }
  /** Returns the ids of the nodes that are the primary of at least one partition. */
  leaders: { params: null; result: readonly string[] }
  close: { params: null; result: null }
}
