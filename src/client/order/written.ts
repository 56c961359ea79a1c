/** What a write can tell a read behind it whose own answer is lost. */

import type { PooledCopy } from '../connection/copy-pool.ts'

export interface StoredValue {
  readonly codec: number
  readonly bytes: Uint8Array
}

export interface Written {
  /** Whether `stored` tells what a read finds just after the write has succeeded. */
  readonly isPredictable: boolean
  /** Holds the bytes of the value. */
  readonly copy: PooledCopy | undefined
  stored(outcome: unknown): StoredValue | undefined
}
