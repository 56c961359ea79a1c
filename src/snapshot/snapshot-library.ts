/**
 * Creates, lists, reads, verifies and removes the snapshots of one node in one store.
 *
 * - A snapshot is listed only if its manifest is intact and its base snapshots exist. Opening the library removes
 *   snapshots that a crash left unfinished. The remains of a failed snapshot are removed at once, or later by `tidy` if
 *   that is not possible.
 * - Changes run one at a time, and a concurrent change is refused. Reads run concurrently, and a snapshot that is being
 *   read is not removed.
 * - An incremental snapshot builds on the newest snapshot. Once a chain has `chainMax` snapshots, the next snapshot is
 *   full.
 */

import type { Engine, InvalidationStamps } from '../engine/engine.ts'
import { ByteReader } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError, invalidArgument, toCacheError } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import { type Random, randomHex } from '../kernel/random.ts'
import type { WorkScheduler } from '../kernel/timing/work-scheduler.ts'
import { readUses } from '../kernel/uses.ts'
import { openerFor } from '../security/storage-keys.ts'
import type { Compression } from './compression.ts'
import { EngineLoader } from './engine-loader.ts'
import {
  EVERYTHING,
  idOfKey,
  isSnapshotId,
  manifestKey,
  partitionKey,
  snapshotId,
  snapshotRange,
  timeOfSnapshotId,
} from './layout.ts'
import {
  decodeManifest,
  type PartitionSummary,
  type SnapshotKind,
  type SnapshotManifest,
} from './manifest.ts'
import { Pace, type PaceOptions } from './pace.ts'
import { type EntrySink, invalidationsOf, type PartitionRead, PartitionReader } from './partition-reader.ts'
import { ReadAhead, type RecordSource } from './read-ahead.ts'
import { deletableSnapshots, type Retention } from './retention.ts'
import { asDamage, SnapshotChain } from './snapshot-chain.ts'
import type { SnapshotStore } from './snapshot-store.ts'
import { type SnapshotProgress, type SnapshotSource, SnapshotWriter } from './snapshot-writer.ts'
import { chainCrc, damaged, openRecord, RecordKind } from './stored-record.ts'

export interface SnapshotLibraryPorts {
  readonly store: SnapshotStore
  readonly compression: Compression
  readonly clock: Clock
  readonly work: WorkScheduler
  readonly random: Random
  readonly log: Log
  /**
   * The maximum length of a chain, counting the full snapshot and the incremental snapshots on top of it. Default 8.
   * With 1, every snapshot is full.
   */
  readonly chainMax?: number
}

export interface CreateOptions extends PaceOptions {
  readonly clusterId: string
  readonly node: string
  readonly source: SnapshotSource
  /**
   * The kind of snapshot. The default is `incremental`, which builds on this cluster's newest snapshot if that is
   * suitable as a base.
   */
  readonly kind?: SnapshotKind
  readonly onProgress?: (progress: SnapshotProgress) => void
  /**
   * For tests: overrides the maximum number of changed keys that may wait to be reread. Beyond this number, the
   * snapshot abandons its scan of the partition.
   */
  readonly changesMax?: number
}

/** A snapshot that cannot be used, and why. */
export interface UnusableSnapshot {
  readonly id: string
  readonly error: CacheError
}

export interface LoadedPartition extends PartitionRead {
  readonly loaded: number
  /** The number of entries that were skipped because the engine does not know their region. */
  readonly ofUnknownRegions: number
}

export interface Verification {
  readonly id: string
  readonly partitions: number
  readonly entries: number
  /** The number of bytes read from the snapshot and its base snapshots. */
  readonly storedBytes: number
  /** The error of each damaged partition. The list is empty if all data is intact. */
  readonly problems: readonly { readonly partition: number; readonly error: CacheError }[]
}

const CHAIN_MAX = 8
const SNAPSHOTS_MAX = 1000
const SMALL_PARTITION_BYTES = 8 * 1024

export class SnapshotLibrary {
  readonly #ports: SnapshotLibraryPorts
  readonly #chainMax: number
  /** The manifests of the usable snapshots, by snapshot id. */
  readonly #manifests = new Map<string, SnapshotManifest>()
  readonly #unusable = new Map<string, CacheError>()
  /** The number of active readers, by snapshot id. */
  readonly #readers = new Map<string, number>()
  /** Unfinished snapshots that could not be removed yet. */
  readonly #leftovers = new Set<string>()
  /** Unfinished snapshots found when the library was opened. */
  readonly #unfinished: string[] = []
  #changing: string | undefined

  private constructor(ports: SnapshotLibraryPorts) {
    this.#ports = ports
    this.#chainMax = Math.max(1, ports.chainMax ?? CHAIN_MAX)
  }

  /** Lists the snapshots and removes unfinished ones. @throws CacheError STORAGE_FAILED if the store cannot be read */
  static async open(ports: SnapshotLibraryPorts): Promise<SnapshotLibrary> {
    const library = new SnapshotLibrary(ports)
    await library.#find()
    return library
  }

  /** Returns the manifests of the usable snapshots, oldest first. */
  list(): readonly SnapshotManifest[] {
    return [...this.#manifests.values()].sort((a, b) => (a.id < b.id ? -1 : 1))
  }

  /**
   * Returns the snapshots that cannot be used because they are damaged, have an unsupported format, or lack their base.
   */
  unusable(): readonly UnusableSnapshot[] {
    return [...this.#unusable].map(([id, error]) => ({ id, error }))
  }

  /** Snapshots that were unfinished when the library was opened, and were removed. */
  unfinished(): readonly string[] {
    return this.#unfinished
  }

  /**
   * Returns the manifest of a snapshot.
   * @throws CacheError INVALID_ARGUMENT if the snapshot does not exist, DATA_LOSS or VERSION_MISMATCH if it cannot be
   * used
   */
  show(id: string): SnapshotManifest {
    const manifest = this.#manifests.get(id)
    if (manifest !== undefined) return manifest
    throw (
      this.#unusable.get(id) ??
      invalidArgument(`there is no snapshot ${id}: list the snapshots to see their ids`)
    )
  }

  /** The newest snapshot of a cluster. */
  newest(clusterId: string): SnapshotManifest | undefined {
    return this.list()
      .filter((manifest) => manifest.clusterId === clusterId)
      .at(-1)
  }

  /**
   * Writes a new snapshot. A failure leaves no new snapshot, and does not affect earlier snapshots.
   * @throws CacheError OVERLOADED during another change, STORAGE_FAILED, ABORTED
   */
  create(options: CreateOptions): Promise<SnapshotManifest> {
    return this.#change('a snapshot', async () => {
      if (this.#manifests.size + this.#unusable.size >= SNAPSHOTS_MAX)
        throw new CacheError(
          'OVERLOADED',
          `there are ${SNAPSHOTS_MAX} snapshots: delete some, or set a retention`,
        )
      const { store, compression, clock, log } = this.#ports
      const { clusterId, node, source, onProgress, changesMax } = options
      const sealer = await compression.keys?.newSealer()
      const base = options.kind === 'full' ? undefined : this.#baseFor(clusterId, sealer?.sealedWith.key)
      const id = this.#nextId()
      const writer = new SnapshotWriter({
        id,
        clusterId,
        node,
        source,
        store,
        compression,
        sealer,
        clock,
        log,
        base,
        onProgress,
        changesMax,
        pace: this.#pace(options),
      })
      try {
        const manifest = await writer.write()
        this.#manifests.set(id, manifest)
        return manifest
      } catch (error) {
        this.#leftovers.add(id)
        // The clean-up is skipped after an abort, because an aborted call must return quickly.
        if (options.signal?.aborted !== true) await this.#tidy()
        throw toCacheError(error)
      }
    })
  }

  /** Removes the remains of failed snapshots, as far as the disk permits. */
  tidy(): Promise<void> {
    return this.#change('a clean-up', () => this.#tidy())
  }

  /**
   * Returns a caching record source for reading many partitions in ascending order. Pass it to `read` or `loadInto`,
   * and discard it afterwards.
   */
  readAhead(): RecordSource {
    return new ReadAhead(this.#ports.store)
  }

  /** Returns the summary of a partition in a snapshot. @throws CacheError DATA_LOSS, and the errors of `show` */
  summary(id: string, partition: number): Promise<PartitionSummary | undefined> {
    return this.#reading(id, async (chain) => (await chain.layers(partition))?.[0]?.summary)
  }

  /**
   * Passes each entry of a partition to `sink`. Returns undefined if the snapshot lacks the partition.
   * @param options if `nowMs` is set, entries that have expired by that wall-clock time are omitted
   * @throws CacheError DATA_LOSS, possibly after some entries were passed, and the errors of `show`
   */
  read(
    id: string,
    partition: number,
    sink: EntrySink,
    options: PaceOptions & {
      readonly nowMs?: number
      readonly keepsTimes?: boolean
      readonly records?: RecordSource
    } = {},
  ): Promise<PartitionRead | undefined> {
    const pace = this.#pace(options)
    const { nowMs, keepsTimes = false, records } = options
    const read = { pace, nowMs, keepsTimes }
    return this.#reading(id, (chain) => new PartitionReader(chain, partition, sink, read).read(), records)
  }

  /**
   * Loads a partition into an engine, without converting entry times. The engine must already have the partition and
   * its regions. Returns undefined if the snapshot lacks the partition.
   * @throws CacheError OVERLOADED if memory is full, and the errors of `read`. The caller must then drop the partition.
   */
  async loadInto(
    id: string,
    partition: number,
    engine: Engine,
    options: PaceOptions & { readonly nowMs: number; readonly records?: RecordSource },
  ): Promise<LoadedPartition | undefined> {
    const loader = new EngineLoader(engine, partition, options.signal)
    const read = await this.read(id, partition, loader, { ...options, keepsTimes: true })
    if (read === undefined) return undefined
    engine.tags.setInvalidations(partition, invalidationsOf(read.summary))
    const loadUses = async (chain: SnapshotChain): Promise<void> => {
      for await (const { raw } of chain.uses(read.summary))
        for (const r = new ByteReader(raw); r.remaining > 0;) engine.uses.merge(partition, readUses(r))
    }
    await this.#reading(id, loadUses, options.records).catch((error: unknown) => {
      const why = toCacheError(error).message
      this.#ports.log.warn('a partition was loaded without its order of eviction', {
        snapshot: id,
        partition,
        why,
      })
    })
    const { loaded, ofUnknownRegions } = loader
    return { ...read, loaded, ofUnknownRegions }
  }

  /**
   * Merges the snapshot's table of invalidated tags into the table `invalidationStamps`.
   * @throws CacheError DATA_LOSS, and the errors of `show`
   */
  loadInvalidationStamps(id: string, invalidationStamps: InvalidationStamps): Promise<void> {
    const { clock } = this.#ports
    return this.#reading(id, async (chain) => {
      for await (const { key, raw } of chain.invalidationStamps()) {
        const ageMs = Math.max(0, clock.wallMs() - chain.newest.finishedMs)
        try {
          invalidationStamps.merge(new ByteReader(raw), clock.monotonicMs(), ageMs)
        } catch (error) {
          throw asDamage(key, error)
        }
      }
    })
  }

  /**
   * Verifies a snapshot by reading all its data, including its base snapshots.
   * @throws CacheError ABORTED, STORAGE_FAILED, and the errors of `show`
   */
  async verify(id: string, options: PaceOptions = {}): Promise<Verification> {
    const pace = this.#pace(options)
    const problems: { partition: number; error: CacheError }[] = []
    let entries = 0
    let storedBytes = 0
    const { partitions } = this.show(id)
    await this.#reading(id, async (chain) => {
      for (const partition of partitions) {
        try {
          const read = await new PartitionReader(chain, partition, DISCARDING_SINK, {
            pace,
            everything: true,
          }).read()
          entries += read?.entries ?? 0
          storedBytes += read?.storedBytes ?? 0
          if (read) for await (const record of chain.uses(read.summary)) storedBytes += record.storedBytes
        } catch (error) {
          const { code } = toCacheError(error)
          if (code !== 'DATA_LOSS') throw error
          problems.push({ partition, error: toCacheError(error) })
        }
      }
      if (problems.length > 0) return
      await this.#checkManifest(chain.newest)
      for await (const record of chain.invalidationStamps()) storedBytes += record.storedBytes
    })
    return { id, partitions: partitions.length, entries, storedBytes, problems }
  }

  /**
   * Removes a snapshot. With `cascade`, also removes the snapshots that build on it.
   * @throws CacheError INVALID_ARGUMENT if the snapshot does not exist or, without `cascade`, is the base of another
   * snapshot. OVERLOADED while it is being read.
   */
  delete(id: string, options: { readonly cascade?: boolean } = {}): Promise<readonly string[]> {
    return this.#change('a deletion', async () => {
      if (!this.#unusable.has(id)) this.show(id)
      const ids = [id]
      // One pass finds all dependent snapshots, because `list` returns each snapshot after its base.
      for (const { id: other, base } of this.list()) if (base !== null && ids.includes(base)) ids.push(other)
      if (ids.length > 1 && options.cascade !== true) {
        throw invalidArgument(
          `snapshots build on ${id}: ${ids.slice(1).join(', ')}. Delete them first, or all together (cascade)`,
        )
      }
      const read = ids.find((one) => this.#readers.has(one))
      if (read !== undefined)
        throw new CacheError('OVERLOADED', `snapshot ${read} is being read: delete it when that is done`)
      await this.#remove(ids.toReversed())
      return ids
    })
  }

  /**
   * Removes the snapshots that the retention rules do not keep. Also removes unusable snapshots if they are older than
   * every kept snapshot. A snapshot that is being read stays until the next call.
   * @returns the ids of the removed snapshots
   */
  prune(retention: Retention): Promise<readonly string[]> {
    return this.#change('a clean-up', async () => {
      const ids = deletableSnapshots(this.list(), retention, this.#ports.clock.wallMs())
      const oldest = this.list().find(({ id }) => !ids.includes(id))?.id ?? ''
      for (const id of this.#unusable.keys()) if (id < oldest) ids.push(id)
      const free = ids.filter((id) => !this.#readers.has(id))
      await this.#remove(free)
      return free
    })
  }

  close(): Promise<void> {
    return this.#ports.store.close()
  }

  async #find(): Promise<void> {
    const { store, log } = this.#ports
    for (let from = EVERYTHING.from; ;) {
      const key = await store.firstKey(from, EVERYTHING.to)
      if (key === undefined) break
      const id = idOfKey(key)
      from = snapshotRange(id).to
      const error = isSnapshotId(id) ? await this.#readManifest(id) : undefined
      if (error === undefined) continue
      this.#unusable.set(id, error)
      log.warn('a snapshot cannot be used', { snapshot: id, why: error.message })
    }
    // Snapshots without their base are marked as unusable. The loop runs from oldest to newest, so it also catches
    // snapshots that depend on a missing base indirectly.
    for (const { id, base } of this.list()) {
      if (base === null || this.#manifests.has(base)) continue
      this.#manifests.delete(id)
      const error = new CacheError(
        'DATA_LOSS',
        `snapshot ${id} builds on ${base}, which is missing: delete it`,
      )
      this.#unusable.set(id, error)
      log.warn('a snapshot cannot be used', { snapshot: id, why: error.message })
    }
  }

  /**
   * Registers a snapshot if its manifest is intact, or removes the snapshot if it has no manifest.
   * @returns the error that makes the snapshot unusable, if any
   */
  async #readManifest(id: string): Promise<CacheError | undefined> {
    const { store, log } = this.#ports
    const key = manifestKey(id)
    try {
      const bytes = await store.get(key)
      if (bytes === undefined) {
        log.info('removing an unfinished snapshot', { snapshot: id })
        this.#leftovers.add(id)
        this.#unfinished.push(id)
        await this.#tidy()
        return undefined
      }
      const { kind, body } = openRecord(key, bytes)
      if (kind !== RecordKind.manifest) return damaged(key, 'it has the wrong record type')
      const manifest = decodeManifest(id, body)
      await openerFor(this.#ports.compression.keys, `snapshot ${id}`, manifest.sealedWith)
      this.#manifests.set(id, manifest)
      return undefined
    } catch (error) {
      const { code } = toCacheError(error)
      if (code === 'DATA_LOSS' || code === 'VERSION_MISMATCH' || code === 'CONFIGURATION')
        return toCacheError(error)
      throw error
    }
  }

  /** Checks that the stored partition summaries match the checksum in the manifest. */
  async #checkManifest({ id, partitions, crc }: SnapshotManifest): Promise<void> {
    const { store } = this.#ports
    let chain = 0
    for (const partition of partitions) {
      const key = partitionKey(id, partition)
      const bytes = await store.get(key)
      if (bytes === undefined) throw damaged(key, 'it is missing')
      chain = chainCrc(chain, openRecord(key, bytes).crc)
    }
    if (chain !== crc) throw damaged(manifestKey(id), 'its checksum of the partitions does not match')
  }

  /**
   * Returns the chain on which a new snapshot can build, or undefined if a full snapshot is needed. Enabling encryption
   * or changing the master key starts a new chain.
   */
  #baseFor(clusterId: string, key: string | undefined): SnapshotChain | undefined {
    const newest = this.newest(clusterId)
    if (newest === undefined || newest.chain >= this.#chainMax || newest.sealedWith?.key !== key)
      return undefined
    // Use read-ahead only if the base snapshots are small. The writer of the new snapshot needs only their partition
    // metadata, so in a large snapshot, read-ahead would mostly fetch entries that are never used.
    const chain = this.#chain(newest.id)
    const isSmall = chain.manifests.every(
      ({ storedBytes, partitions }) => storedBytes <= partitions.length * SMALL_PARTITION_BYTES,
    )
    return isSmall ? this.#chain(newest.id, this.readAhead()) : chain
  }

  #chain(id: string, records: RecordSource = this.#ports.store): SnapshotChain {
    const manifests: SnapshotManifest[] = []
    for (let at: string | null = id; at !== null;) {
      const manifest: SnapshotManifest = this.show(at)
      manifests.push(manifest)
      at = manifest.base
    }
    return new SnapshotChain(records, this.#ports.compression, manifests)
  }

  async #reading<T>(
    id: string,
    work: (chain: SnapshotChain) => Promise<T>,
    records?: RecordSource,
  ): Promise<T> {
    const chain = this.#chain(id, records)
    const ids = chain.manifests.map((manifest) => manifest.id)
    for (const one of ids) this.#readers.set(one, (this.#readers.get(one) ?? 0) + 1)
    try {
      return await work(chain)
    } finally {
      for (const one of ids) {
        const count = (this.#readers.get(one) ?? 1) - 1
        if (count === 0) this.#readers.delete(one)
        else this.#readers.set(one, count)
      }
    }
  }

  async #change<T>(what: string, work: () => Promise<T>): Promise<T> {
    if (this.#changing !== undefined)
      throw new CacheError('OVERLOADED', `${this.#changing} is in progress: retry ${what} when it is done`)
    this.#changing = what
    try {
      return await work()
    } finally {
      this.#changing = undefined
    }
  }

  /**
   * Removes the snapshots one by one. Each snapshot's manifest is deleted first, so after a crash the snapshot counts
   * as unfinished, and the next start removes the rest.
   */
  async #remove(ids: readonly string[]): Promise<void> {
    const { store } = this.#ports
    for (const id of ids) {
      await store.write([{ key: manifestKey(id), value: undefined }], { sync: true })
      this.#manifests.delete(id)
      this.#unusable.delete(id)
      await this.#removeRecords(id)
    }
  }

  async #tidy(): Promise<void> {
    for (const id of this.#leftovers) {
      try {
        // Delete the manifest first, so that it never refers to deleted data. Even a failed snapshot may have a
        // manifest, because a write that reported an error may still have reached the disk.
        await this.#ports.store.write([{ key: manifestKey(id), value: undefined }], { sync: true })
        await this.#removeRecords(id)
        this.#leftovers.delete(id)
      } catch (cause) {
        const why = toCacheError(cause).message
        this.#ports.log.warn('the remains of a failed snapshot cannot be removed yet', {
          snapshot: id,
          why,
        })
        return
      }
    }
  }

  async #removeRecords(id: string): Promise<void> {
    const { store } = this.#ports
    const { from, to } = snapshotRange(id)
    await store.clear(from, to)
    await store.compact(from, to)
  }

  /** Returns a new snapshot id that sorts after all existing ids, even if the wall clock was set back. */
  #nextId(): string {
    const { clock, random } = this.#ports
    const last = [...this.#manifests.keys(), ...this.#unusable.keys()].sort().at(-1)
    const wallMs = Math.max(clock.wallMs(), last === undefined ? 0 : timeOfSnapshotId(last) + 1)
    return snapshotId(wallMs, randomHex(random, 8))
  }

  #pace(options: PaceOptions): Pace {
    return new Pace(this.#ports.work, options)
  }
}

const DISCARDING_SINK: EntrySink = { small: () => {}, large: async () => {} }
