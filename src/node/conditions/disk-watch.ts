/**
 * Knows whether the data directory takes writes. A voter writes only when the topology changes, so a full disk would
 * otherwise go unnoticed until the failover that needs its vote. `probe` writes without such a change.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { DurableChange, DurableStore } from '../../kernel/durable-store.ts'
import { toCacheError } from '../../kernel/errors.ts'

const PROBE_KEY = 'node/probe'
/** The probe writes a whole block, because a full file system still accepts bytes that fit into a file's last block. */
const PROBE_BYTES = 4096
/** A write that takes longer counts as failed. */
const HANGING_MS = 5000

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
    const hangs = oldest !== undefined && this.#clock.monotonicMs() - oldest.begunMs >= HANGING_MS
    return this.#failure ?? (hangs ? `a write has not ended for over ${HANGING_MS / 1000} s` : undefined)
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
    const written = this.#store.write(changes, options)
    const ended = (failure: string | undefined): void => {
      this.#pending.delete(write)
      this.#failure = failure
    }
    this.#pending.add(write)
    written.then(
      () => ended(undefined),
      (error: unknown) => ended(toCacheError(error).message),
    )
    return written
  }

  close(): Promise<void> {
    return this.#store.close()
  }
}
