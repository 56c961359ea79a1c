/**
 * Restores a backup into a running cluster with any number of nodes and partitions. Entries are restored as ordinary
 * writes that a quorum acknowledges, so they get new versions, and no existing entry returns to an older version.
 *
 * - An entry is restored to the region with the same name as its original region. Missing regions are created with
 *   their settings from the backup.
 * - Entries keep their original expiry times, and entries that have expired since the backup are skipped.
 * - `absent` (the default) restores only missing keys. `newer` also replaces entries that were written before the
 *   backup's entries, judged by the primaries' timestamps. `overwrite` restores every entry. The key's primary checks
 *   and writes atomically.
 * - Only `overwrite` may restore into a region that sends its changes to other sites.
 * - An interrupted restore can be repeated. Existing entries are kept (`absent`, `newer`) or written again.
 */

import { ByteReader } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError, throwIfAborted, toCacheError } from '../kernel/errors.ts'
import { ownTtlMs } from '../replication/log/own-ttl.ts'
import type { StoredEntry } from '../snapshot/entry-record.ts'
import type { EntrySink } from '../snapshot/partition-reader.ts'
import { REGION_SETTINGS } from '../topology/region-settings.ts'
import { isLinked, isSender, refuseOldEntries } from '../topology/sites.ts'
import type { RegionRecord } from '../topology/topology.ts'
import { readRoleList, readTagList } from '../wire/results.ts'
import { lossOf } from './backup-manifest.ts'
import type { BackupPartition, BackupProblem, BackupReader } from './backup-reader.ts'
import type { RunOptions } from './cluster-backups.ts'
import { restoreSecurity, type SecurityTarget } from './restore-security.ts'

export type RestoreMode = 'absent' | 'newer' | 'overwrite'

export interface RestoreSpec {
  readonly name: string
  readonly place: string
  /** The names of the regions to restore. An empty list selects all regions. */
  readonly regions: readonly string[]
  /** The prefix of the keys to restore. An empty prefix selects all keys. */
  readonly prefix: string
  readonly mode: RestoreMode
  /** Writes nothing, and reports what would be written. */
  readonly dryRun: boolean
  /** Whether to skip damaged data. Otherwise damaged data makes the restore fail. */
  readonly skipDamaged: boolean
  /** The throughput limit, in uncompressed bytes of entries. A value of 0 means no limit. */
  readonly bytesPerSecond: number
}

export interface RestoredEntry {
  readonly key: Uint8Array
  readonly codec: number
  readonly value: Uint8Array
  readonly createdAtMs: number
  /** The expiry time, or 0 if the entry never expires. */
  readonly expiresAtMs: number
  /** The entry's own time to live, which `touch` restarts, or 0 if it has none or the backup does not say. */
  readonly ttlMs: number
  /** The grace period, which is the time just before `expiresAtMs` during which the entry is stale. */
  readonly graceMs: number
  readonly tags: readonly string[]
  /** The roles to which access to the entry is restricted. */
  readonly roles: readonly string[]
}

/** The result of restoring one entry. `expired` means that the entry expired before it could be written. */
export type WriteResult = 'written' | 'kept' | 'expired'

/** The cluster into which the backup is restored. */
export interface RestoreTarget {
  /**
   * Waits until this process has `bytes` of memory for a large value, and reserves that memory until the signal `until`
   * is aborted.
   */
  readonly awaitMemory?: ((until: AbortSignal, bytes: number) => Promise<void>) | undefined
  readonly security: SecurityTarget
  regions(): readonly RegionRecord[]
  /** Returns a counter that increases whenever a partition is restarted after losing its replicas. */
  losses(): number
  createRegion(region: RegionRecord): Promise<void>
  /**
   * Writes an entry. With `dryRun`, the method only determines what the result would be.
   * @throws CacheError if the entry cannot be written and further retries would not help
   */
  write(
    region: string,
    entry: RestoredEntry,
    options: { readonly mode: RestoreMode; readonly dryRun: boolean; readonly signal?: AbortSignal },
  ): Promise<WriteResult>
}

export interface RestoreProgress {
  readonly partitionsDone: number
  readonly partitions: number
  /** The number of entries read, including skipped entries. */
  readonly entries: number
  readonly written: number
  readonly kept: number
  readonly expired: number
  /** The number of entries that were skipped because of their region or key prefix. */
  readonly passedOver: number
  readonly refused: number
  readonly rawBytes: number
  readonly etaMs: number | undefined
}

export interface RestoreReport extends Omit<RestoreProgress, 'etaMs'> {
  readonly name: string
  readonly dryRun: boolean
  readonly regions: readonly {
    readonly name: string
    readonly written: number
    readonly kept: number
    readonly created: boolean
  }[]
  /**
   * Summaries of the access rules and revocations that were applied to the cluster. The field is absent if nothing was
   * applied.
   */
  readonly applied?: readonly string[]
  /**
   * The ways in which the cluster's region settings, access rules and revocations differ from the backup. The cluster
   * keeps its own settings.
   */
  readonly differences: readonly string[]
  /** The error messages for damaged data that was skipped. */
  readonly damaged: readonly string[]
  /** Distinct reasons why entries were refused. */
  readonly refusals: readonly string[]
}

const IN_FLIGHT_MAX = 512
const IN_FLIGHT_BYTES_MAX = 2 * 1024 * 1024
const REFUSALS_MAX = 10
const PROGRESS_MS = 250

export class RestoreRun {
  readonly #spec: RestoreSpec
  readonly #reader: BackupReader
  readonly #target: RestoreTarget
  readonly #clock: Clock
  readonly #options: RunOptions<RestoreProgress>
  readonly #regions = new Map<number, RegionTally>()
  /** The ids of the backup's regions that are backed by a database in this cluster. Their entries are not restored. */
  readonly #databaseRegionIds = new Set<number>()
  readonly #differences: string[] = []
  readonly #damaged: string[] = []
  readonly #refusals = new Set<string>()
  readonly #prefix: Uint8Array
  readonly #counts = { entries: 0, written: 0, kept: 0, expired: 0, passedOver: 0, refused: 0, rawBytes: 0 }
  #partitionsDone = 0
  #reportedMs = Number.NEGATIVE_INFINITY
  #begunMs = 0
  #inFlight = 0
  #inFlightBytes = 0
  #error: unknown
  #wake: (() => void) | undefined

  constructor(
    spec: RestoreSpec,
    reader: BackupReader,
    target: RestoreTarget,
    clock: Clock,
    options: RunOptions<RestoreProgress> = {},
  ) {
    this.#spec = spec
    this.#reader = reader
    this.#target = target
    this.#clock = clock
    this.#options = options
    this.#prefix = Buffer.from(spec.prefix)
  }

  /** @throws CacheError INVALID_ARGUMENT, UNKNOWN_REGION, DATA_LOSS, ABORTED, and errors that prevent writes */
  async run(): Promise<RestoreReport> {
    this.#begunMs = this.#clock.monotonicMs()
    const losses = this.#target.losses()
    await this.#prepareRegions()
    const loss = lossOf(this.#reader.manifest)
    if (loss !== undefined) this.#differences.push(`the backup is partial: ${loss}`)
    const { applied, differences } = await restoreSecurity(this.#reader.manifest, this.#target.security, {
      dryRun: this.#spec.dryRun,
      nowMs: this.#clock.wallMs(),
    })
    await this.#reader.each(
      async (partition, read) => {
        const nowMs = this.#clock.wallMs()
        const { expired } = await read(this.#sink(), { nowMs })
        this.#counts.expired += expired
        this.#counts.entries += expired
        await this.#settled(0)
        this.#done(partition)
      },
      (problem) => this.#handleDamage(problem),
    )
    await this.#settled(0)
    if (!this.#spec.dryRun && this.#target.losses() !== losses)
      throw new CacheError(
        'DATA_LOSS',
        'partitions lost their replicas during the restore, so restored entries may be missing: run it again',
      )
    return {
      ...this.#progress(),
      name: this.#spec.name,
      dryRun: this.#spec.dryRun,
      regions: [...this.#regions.values()]
        .filter(({ wanted }) => wanted)
        .map(({ name, written, kept, created }) => ({ name, written, kept, created })),
      ...(applied.length === 0 ? {} : { applied }),
      differences: [...this.#differences, ...differences],
      damaged: this.#damaged,
      refusals: [...this.#refusals],
    }
  }

  async #prepareRegions(): Promise<void> {
    const { regions: wanted, dryRun, mode } = this.#spec
    const { regions } = this.#reader.manifest
    const unknown = wanted.find((name) => !regions.some((region) => region.name === name))
    if (unknown !== undefined)
      throw new CacheError(
        'UNKNOWN_REGION',
        `the backup has no region ${unknown}; it has ${regions.map(({ name }) => name).join(', ')}`,
      )
    const isWanted = (name: string): boolean => wanted.length === 0 || wanted.includes(name)
    for (const { name, sites } of mode === 'overwrite' ? [] : this.#target.regions())
      if (isWanted(name) && regions.some((region) => region.name === name)) refuseOldEntries(name, sites)
    for (const region of regions) {
      const { name, regionId } = region
      const tally = { name, wanted: isWanted(name), written: 0, kept: 0 }
      const there = this.#target.regions().find((one) => one.name === name)
      this.#regions.set(regionId, { ...tally, created: there === undefined && tally.wanted })
      if (!tally.wanted) continue
      if ((there ?? region).write !== undefined) {
        this.#databaseRegionIds.add(regionId)
        this.#differences.push(
          `region ${name}: its entries are not restored, because its database may have newer rows`,
        )
      }
      if (there === undefined) {
        if (!dryRun) await this.#target.createRegion(region)
        continue
      }
      if (isLinked(there.sites) && isSender(there.sites, there.sites.site))
        this.#differences.push(`region ${name}: the restored entries travel to its other sites as new writes`)
      for (const setting of REGION_SETTINGS)
        if (there[setting] !== region[setting])
          this.#differences.push(
            `region ${name}: ${setting} is ${there[setting] ?? 'not set'} here, ${region[setting] ?? 'not set'} in the backup`,
          )
    }
  }

  #sink(): EntrySink {
    return {
      small: (entry) => {
        const region = this.#wanted(entry)
        if (region === undefined) return undefined
        const { set, bytes } = entry
        this.#write(region, entry, Buffer.from(bytes.subarray(set.valueStart, set.valueEnd)))
        // The write continues in a microtask. The reader waits for that, so that its slice includes the write's time.
        return this.#waitIfFull() ?? Promise.resolve()
      },
      large: async (entry, pieces) => {
        const region = this.#wanted(entry)
        if (region === undefined) return
        // Copy the entry's key and metadata first, because the reader overwrites `entry` while it reads the value's
        // pieces.
        const kept = ownCopy(entry)
        const bytes = entry.largeBytes ?? 0
        const transfer = new AbortController()
        try {
          // Reserve memory for a large value. The reservation lasts until the value is written, because `#waitIfFull`
          // below waits for that write. Values below IN_FLIGHT_BYTES_MAX need no reservation, because that limit
          // already bounds their total size.
          if (bytes >= IN_FLIGHT_BYTES_MAX) await this.#target.awaitMemory?.(transfer.signal, bytes)
          const value = new Uint8Array(bytes)
          let at = 0
          for await (const piece of pieces) {
            value.set(piece, at)
            at += piece.length
          }
          this.#start(region, { ...kept, value })
          await this.#waitIfFull()
        } finally {
          transfer.abort()
        }
      },
    }
  }

  #wanted(entry: StoredEntry): RegionTally | undefined {
    const { set, bytes } = entry
    this.#counts.entries++
    const region = this.#regions.get(set.regionId)
    const prefix = this.#prefix
    const hasPrefix =
      prefix.length === 0 ||
      (set.keyEnd - set.keyStart >= prefix.length &&
        prefix.every((byte, i) => bytes[set.keyStart + i] === byte))
    if (region?.wanted === true && hasPrefix && !this.#databaseRegionIds.has(set.regionId)) return region
    this.#counts.passedOver++
    return undefined
  }

  #write(region: RegionTally, entry: StoredEntry, value: Uint8Array): void {
    this.#start(region, { ...ownCopy(entry), value })
  }

  #start(region: RegionTally, entry: RestoredEntry): void {
    const { mode, dryRun } = this.#spec
    const { signal } = this.#options
    if (dryRun && region.created) {
      region.written++
      this.#counts.written++
      return
    }
    const bytes = entry.value.length + entry.key.length
    this.#inFlight++
    this.#inFlightBytes += bytes
    this.#target
      .write(region.name, entry, { mode, dryRun, ...(signal === undefined ? {} : { signal }) })
      .then(
        (result) => {
          if (result !== 'expired') region[result]++
          this.#counts[result]++
        },
        (error: unknown) => this.#failed(toCacheError(error)),
      )
      .finally(() => {
        this.#inFlight--
        this.#inFlightBytes -= bytes
        this.#wake?.()
      })
  }

  #failed(error: CacheError): void {
    if (!REFUSED.includes(error.code)) {
      this.#error ??= error
      return
    }
    this.#counts.refused++
    if (this.#refusals.size < REFUSALS_MAX) this.#refusals.add(error.message)
  }

  /**
   * Returns a promise to await if too many writes are in flight, or undefined if the next entry can be written at once.
   */
  #waitIfFull(): Promise<void> | undefined {
    if (this.#error !== undefined) throw this.#error
    if (this.#inFlight < IN_FLIGHT_MAX && this.#inFlightBytes < IN_FLIGHT_BYTES_MAX) return undefined
    return this.#settled(IN_FLIGHT_MAX / 2, IN_FLIGHT_BYTES_MAX / 2)
  }

  async #settled(most: number, mostBytes: number = Number.POSITIVE_INFINITY): Promise<void> {
    this.#report()
    while (this.#inFlight > most || this.#inFlightBytes > mostBytes)
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    if (this.#error !== undefined) throw this.#error
    throwIfAborted(this.#options.signal)
  }

  #handleDamage({ error }: BackupProblem): void {
    if (!this.#spec.skipDamaged) throw error
    this.#damaged.push(error.message)
  }

  #done({ rawBytes }: BackupPartition): void {
    this.#partitionsDone++
    this.#counts.rawBytes += rawBytes
    this.#report()
  }

  #report(): void {
    const nowMs = this.#clock.monotonicMs()
    if (nowMs - this.#reportedMs < PROGRESS_MS) return
    this.#reportedMs = nowMs
    this.#options.onProgress?.(this.#progress())
  }

  #progress(): RestoreProgress {
    const { partitions, rawBytes } = this.#reader.manifest
    const done = this.#counts.rawBytes
    const elapsedMs = this.#clock.monotonicMs() - this.#begunMs
    const etaMs = done === 0 ? undefined : Math.round((elapsedMs / done) * Math.max(0, rawBytes - done))
    return { partitionsDone: this.#partitionsDone, partitions, ...this.#counts, etaMs }
  }
}

interface RegionTally {
  readonly name: string
  readonly wanted: boolean
  readonly created: boolean
  written: number
  kept: number
}

/** The error codes that affect only a single entry. After such an error, the other entries are still restored. */
const REFUSED: readonly string[] = ['KEY_TOO_LARGE', 'VALUE_TOO_LARGE', 'INVALID_ARGUMENT', 'UNSUPPORTED']

/** A copy of the entry without its value. */
function ownCopy({ bytes, set }: StoredEntry): Omit<RestoredEntry, 'value'> {
  const { keyStart, keyEnd, codec, createdAtMs, expiresAtMs, graceMs, tagCount, tagsStart, tagsEnd } = set
  const reader = new ByteReader(bytes).reset(bytes, tagsStart, tagsEnd)
  const roles = readRoleList(reader, tagCount)
  const tags = readTagList(reader, tagCount - roles.length)
  return {
    key: Buffer.from(bytes.subarray(keyStart, keyEnd)),
    codec,
    createdAtMs,
    expiresAtMs,
    ttlMs: ownTtlMs(set),
    graceMs,
    tags,
    roles,
  }
}
