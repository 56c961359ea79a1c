/** Holds what all `cache.region(…)` objects of one region share in a client: the link to the store, and the flusher. */

import { type CacheError, invalidArgument, toCacheError } from '../../kernel/errors.ts'
import { RegionCalls } from '../calls/region-calls.ts'
import { RegionHandle } from '../calls/target.ts'
import type { ClientCore } from '../client-core.ts'
import type { Serializer } from '../codecs/value-format.ts'
import type { FeatureHooks } from '../features.ts'
import { formatOf } from '../formats/region-format.ts'
import type { RegionOptions } from '../options/region-options.ts'
import type { FlushParts } from './flush-pass.ts'
import { Flusher } from './flusher.ts'
import { PendingRecords } from './pending-records.ts'
import { RowFormat } from './row-format.ts'
import { StoreLink } from './store-link.ts'
import type { StoreSettings } from './store-options.ts'
import { WriteQueue } from './write-queue.ts'

export interface RegionStore extends FlushParts {
  /** Undefined for a store without `write`. */
  readonly flusher: Flusher | undefined
  readonly queue: WriteQueue
  /** The options with which pending values are decoded. */
  readonly form: RegionOptions
}

export function regionStores(core: ClientCore): RegionStores {
  return new RegionStores(core)
}

export class RegionStores implements FeatureHooks {
  readonly #core: ClientCore
  readonly #byName = new Map<string, RegionStore>()

  constructor(core: ClientCore) {
    this.#core = core
  }

  /**
   * Returns the shared state of the region's store. The options of the first call decide how it is flushed.
   * @throws CacheError INVALID_ARGUMENT if the region writes to another store, or with another version or serializer
   * than its flusher uses
   */
  open({ name, prefix }: RegionHandle, options: RegionOptions, settings: StoreSettings): RegionStore {
    const { schema: _, ...form } = options
    const existingStore = this.#byName.get(name)
    if (
      existingStore?.flusher !== undefined &&
      (existingStore.form.version !== form.version || existingStore.form.serializer !== form.serializer)
    )
      throw invalidArgument(
        `this client has the store of the region ${name} with another version or serializer: create the region's object once, and keep it`,
      )
    if (existingStore?.link.settings.store === settings.store) {
      for (const option of ['flushInterval', 'batchSize', 'storeTimeout']) {
        const optionValue: unknown = Reflect.get(form, option)
        if (optionValue !== undefined && optionValue !== Reflect.get(existingStore.form, option))
          throw invalidArgument(
            `the store of the region ${name} is in use with another ${option}: give the option in the first call with this store`,
          )
      }
      return existingStore
    }
    if (existingStore?.flusher !== undefined)
      throw invalidArgument(
        `this client has another store for the region ${name}: create the store once, and keep it`,
      )
    // The database must get the original value and key, so this handle applies no schema and hashes no long keys.
    const serializer = verbatimSerializer(form.serializer ?? this.#core.settings.serializer)
    const flushOptions = serializer === undefined ? form : { ...form, serializer }
    const { table } = settings.store
    const format =
      table === undefined
        ? formatOf(this.#core, flushOptions)
        : new RowFormat(this.#core, flushOptions, table, 'written')
    const calls = new RegionCalls(this.#core, new RegionHandle(name, prefix, false, format))
    const parts: FlushParts = {
      calls,
      records: new PendingRecords(calls),
      link: new StoreLink(this.#core, name, settings),
      report: (keys, error) => this.#core.status.reportStoreError({ region: name, keys, error }),
    }
    const needsFlusher = settings.store.write !== undefined && this.#core.status.state !== 'closed'
    const regionStore = {
      ...parts,
      flusher: needsFlusher ? new Flusher(parts) : undefined,
      queue: new WriteQueue(),
      form,
    }
    this.#byName.set(name, regionStore)
    return regionStore
  }

  clusterReplaced(): void {
    for (const { flusher } of this.#byName.values()) flusher?.clusterReplaced()
  }

  /**
   * Flushes all stores. Writes that fail stay in the cluster for other processes, so a failure is only reported. It is
   * thrown if this client's embedded node is the whole cluster, because the writes are then lost.
   */
  async beforeClose(): Promise<void> {
    const { router, ports } = this.#core
    const isOnlyNode =
      ports.localNode !== undefined && router.hasTopology && router.topology.nodes.length === 1
    const failures = new Map<RegionStore, CacheError>()
    const trackFailure = (store: RegionStore, run: Promise<void> | undefined): Promise<unknown> | undefined =>
      run?.then(
        () => failures.delete(store),
        (error: unknown) => failures.set(store, toCacheError(error)),
      )
    await Promise.all(
      [...this.#byName.values()].map((store) => trackFailure(store, store.flusher?.close(store.queue))),
    )
    // A refused row may depend on a row that another region has just flushed, so retry while there is progress.
    for (let previousFailureCount = this.#byName.size; failures.size < previousFailureCount;) {
      previousFailureCount = failures.size
      const storesWithRefusals = [...failures].filter(([, { code }]) => code === 'INVALID_ARGUMENT')
      await Promise.all(storesWithRefusals.map(([store]) => trackFailure(store, store.flusher?.flush())))
    }
    for (const [{ report }, failure] of failures) {
      if (isOnlyNode) throw failure
      report([], failure)
    }
  }
}

/** Returns a serializer that decodes with `decodeAsWritten`, or undefined if the given one has no such method. */
function verbatimSerializer(serializer: string | Serializer): Serializer | undefined {
  if (typeof serializer === 'string' || serializer.decodeAsWritten === undefined) return undefined
  return { encode: (value) => serializer.encode(value), decode: serializer.decodeAsWritten.bind(serializer) }
}
