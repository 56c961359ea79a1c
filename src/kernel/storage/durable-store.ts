/**
 * The interface to durable storage: a small, ordered key-value store in one data directory. The store holds the state
 * of topology consensus, whose Paxos promises must be durable before they are sent.
 *
 * A batch of changes is atomic: after a crash, either the whole batch is present or none of it. With `sync`, `write`
 * resolves once the batch is on disk. Without `sync`, a crash may lose the batch, but then it also loses all later
 * batches.
 */

export interface DurableChange {
  readonly key: string
  /** The new value, or undefined to remove the key. */
  readonly value: Uint8Array | undefined
}

export interface DurableStore {
  /** Returns the key's value, or undefined if the key is absent. The caller owns the returned bytes. */
  get(key: string): Promise<Uint8Array | undefined>
  /** Entries whose keys start with `prefix`, in the order of the keys. */
  entries(prefix: string): Promise<readonly (readonly [string, Uint8Array])[]>
  /**
   * Writes a batch of changes.
   * @throws CacheError INTERNAL if the disk is full or broken. The batch may then be present or missing.
   */
  write(changes: readonly DurableChange[], options: { readonly sync: boolean }): Promise<void>
  close(): Promise<void>
}
