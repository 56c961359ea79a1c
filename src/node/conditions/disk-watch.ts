/**
 * Wraps the node's store to track whether the data directory can be written. A voter writes only when the topology
 * changes, so a full disk could go unnoticed until a failover needs its vote. `probe` makes a test write to find out
 * earlier.
 */

import type { Clock } from '../../kernel/clock.ts'
import { toCacheError } from '../../kernel/errors.ts'
import type { DurableChange, DurableStore } from '../../kernel/storage/durable-store.ts'

const PROBE_KEY = 'node/probe'
/** The probe writes a whole block, because a full file system still accepts bytes that fit into a file's last block. */
const PROBE_BYTES = 4096
/** A write that takes longer counts as failed. */
const WRITE_TIMEOUT_MS = 5000

export class DiskWatch implements DurableStore {
  readonly #store: DurableStore
  readonly #clock: Clock
  /** The writes under way, the oldest first. */
  readonly #pending = new Set<{ readonly begunMs: number }>()
  #failure: string | undefined
  #probe: Promise<void> | undefined

  constructor(store: DurableStore, clock: Clock) {
    this.#store = store
    this.#clock = clock
  }

  /** Why the disk takes no writes. Undefined if the last write has succeeded. */
  get failure(): string | undefined {
    const [oldest] = this.#pending
    const hangs = oldest !== undefined && this.#clock.monotonicMs() - oldest.begunMs >= WRITE_TIMEOUT_MS
    return (
      this.#failure ?? (hangs ? `a write has not ended for over ${WRITE_TIMEOUT_MS / 1000} s` : undefined)
    )
  }

  /** Brings `failure` up to date. Concurrent calls share one write. Never rejects. */
  probe(): Promise<void> {
    this.#probe ??= this.write([{ key: PROBE_KEY, value: new Uint8Array(PROBE_BYTES) }], { sync: true })
      .catch(() => {})
      .finally(() => {
        this.#probe = undefined
      })
    return this.#probe
  }

  get(key: string): Promise<Uint8Array | undefined> {
    return this.#store.get(key)
  }

  entries(prefix: string): Promise<readonly (readonly [string, Uint8Array])[]> {
    return this.#store.entries(prefix)
  }

  write(changes: readonly DurableChange[], options: { readonly sync: boolean }): Promise<void> {
    const write = { begunMs: this.#clock.monotonicMs() }
    const completion = this.#store.write(changes, options)
    const onSettled = (failure: string | undefined): void => {
      this.#pending.delete(write)
      this.#failure = failure
    }
    this.#pending.add(write)
    completion.then(
      () => onSettled(undefined),
      (error: unknown) => onSettled(toCacheError(error).message),
    )
    return completion
  }

  close(): Promise<void> {
    return this.#store.close()
  }
}
