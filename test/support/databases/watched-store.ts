/** An in-memory data store. A test can count its calls, delay them and make them fail. */

import { type DataStore, StoreRefusal, type StoreRow } from '../../../src/client/stores/data-store.ts'
import { memoryStore } from '../../../src/testing/index.ts'

export class WatchedStore<V = unknown> implements DataStore<V> {
  readonly #store
  readonly rows: ReadonlyMap<string, V>
  readonly seed: (rows: Record<string, V | undefined>) => void
  readonly loads: (readonly string[])[] = []
  readonly writes: (readonly StoreRow<V>[])[] = []
  isDown = false
  refuses: (row: StoreRow<V>) => boolean = () => false
  /** Hooks that the store awaits: `beforeWrite` before rows are written, and `afterLoad` after rows were read. */
  beforeWrite: (() => Promise<void>) | undefined
  afterLoad: (() => Promise<void>) | undefined
  beforeGeneration: (() => Promise<void>) | undefined

  constructor(rows: Record<string, V> = {}) {
    this.#store = memoryStore<V>(rows)
    this.rows = this.#store.rows
    this.seed = this.#store.seed
  }

  async load(keys: readonly string[], signal: AbortSignal): Promise<ReadonlyMap<string, V>> {
    this.#requireUp()
    this.loads.push(keys)
    const rows = await this.#store.load(keys, signal)
    await this.afterLoad?.()
    return rows
  }

  /**
   * Writes the rows and ignores the abort signal, just as a database statement continues after its caller has given up.
   */
  async write(rows: readonly StoreRow<V>[]): Promise<void> {
    this.#requireUp()
    this.writes.push(rows)
    await this.beforeWrite?.()
    if (rows.some(this.refuses)) throw new StoreRefusal('a constraint is violated')
    await this.#store.write(this.toStored(rows), new AbortController().signal)
  }

  async generation(owner: string, signal: AbortSignal): Promise<number> {
    this.#requireUp()
    await this.beforeGeneration?.()
    return this.#store.generation(owner, signal)
  }

  /**
   * A view of this store without the `generation` method. The client then assumes that the store cannot use version
   * numbers to order the writes of a row.
   */
  get withoutStamps(): DataStore<V> {
    return { load: (keys, signal) => this.load(keys, signal), write: (rows) => this.write(rows) }
  }

  /** Blocks the next call that reaches the given hook, until the returned function is called. */
  hold(kind: 'beforeWrite' | 'afterLoad' | 'beforeGeneration'): () => void {
    let release = () => {}
    const released = new Promise<void>((resolve) => {
      release = resolve
    })
    this[kind] = () => {
      this[kind] = undefined
      return released
    }
    return release
  }

  /**
   * A hook with which a subclass can transform the rows before they are stored. The hook runs atomically with the
   * write.
   */
  protected toStored(rows: readonly StoreRow<V>[]): readonly StoreRow<V>[] {
    return rows
  }

  #requireUp(): void {
    if (this.isDown) throw new Error('connection refused')
  }
}
