/**
 * The metadata of a snapshot, which consists of one summary per partition and a manifest. The manifest is written last,
 * and the snapshot is valid once that write is synced. Both are JSON with a checksum, so that later formats can add
 * fields.
 *
 * **Formats.** A node reads the formats from FORMAT_MIN to FORMAT. Raise FORMAT for any change that older readers would
 * misread, whether in entries, records, keys or entry hashes. A new optional field needs no new format. A snapshot
 * is written in the format of the previous release unless its content needs a newer one, so that a node can return to
 * that release until the feature level rises.
 *
 * - Format 2 adds grace periods, and entries that are hidden by an invalidated tag.
 * - Format 3 adds entries whose version is newer than their value.
 * - Format 4 adds encrypted records.
 * - Format 5 adds the numbers that order writes relative to tag invalidations (write stamps and invalidation stamps).
 * - Format 6 adds clear operations that are still in progress.
 * - Format 7 adds entries with a recorded time to live, and the mark of a cached absence.
 *
 * FORMAT_MIN never rises, so every release reads the snapshots of all earlier releases.
 */

import { CacheError } from '../kernel/errors.ts'
import * as is from '../kernel/shapes.ts'
import { parseJson } from '../kernel/shapes.ts'
import type { SealedWith } from '../security/sealer.ts'
import type { RegionRecord } from '../topology/topology.ts'

export const FORMAT = 7
/** The newest format that the previous release reads. It holds all entries below feature level 12. */
export const PREVIOUS_FORMAT = 6
/** The oldest format that a node reads. It never rises, because stored data must open in every later release. */
const FORMAT_MIN = 1

export type SnapshotKind = 'full' | 'incremental'

/** The log position of a partition at the moment that the snapshot captures. */
export interface SnapshotPosition {
  readonly partitionEpoch: number
  /** Version of the last applied operation. */
  readonly lastEpoch: number
  readonly lastSequence: number
  /** The time on the partition's own clock, which may differ from the node's wall clock. */
  readonly clockMs: number
  /**
   * The mark of an orderly stop (`SavedStop` in replication/state/replicas/spare-copies.ts). It is present only in a
   * snapshot taken at shutdown, after the node has stopped accepting writes. `log` is in base64.
   */
  readonly stop?: {
    readonly incarnation: string
    readonly members: readonly string[]
    readonly resumedAt?: number
    readonly log: string
  }
}

/** A partition that should be in the snapshot but is not. */
export interface SkippedPartition {
  readonly partition: number
  readonly reason: string
}

export interface SnapshotManifest {
  readonly format: number
  readonly id: string
  readonly kind: SnapshotKind
  /** The id of the snapshot on which this incremental snapshot builds, or null for a full snapshot. */
  readonly base: string | null
  /** The number of snapshots needed to read this snapshot, including itself. */
  readonly chain: number
  readonly clusterId: string
  readonly node: string
  readonly startedMs: number
  readonly finishedMs: number
  readonly partitions: readonly number[]
  readonly skipped: readonly SkippedPartition[]
  /** The regions that existed when the snapshot was taken. A restore uses this list to find regions by name. */
  readonly regions: readonly RegionRecord[]
  /** The number of live entries in all partitions of the snapshot. */
  readonly entries: number
  /** The number of entries written to this snapshot. The remaining entries are in its base snapshots. */
  readonly writtenEntries: number
  readonly rawBytes: number
  readonly storedBytes: number
  readonly records: number
  /** A checksum over the checksums of all partition summaries. */
  readonly crc: number
  /**
   * The number of records that hold the node's table of invalidated tags. The field is absent if there are no such
   * records.
   */
  readonly markRecords?: number
  /**
   * The key with which all records except the manifest are encrypted. The field is absent in an unencrypted snapshot.
   */
  readonly sealedWith?: SealedWith
}

export interface PartitionSummary extends SnapshotPosition {
  readonly partition: number
  /** The number of live entries in the partition. */
  readonly entries: number
  readonly writtenEntries: number
  readonly rawBytes: number
  readonly storedBytes: number
  /**
   * The number of records (data blocks) that the snapshot stores for this partition. The first `termsFrom` records hold
   * entries and pieces of large values. The remaining records list the hashes of the live entries.
   */
  readonly records: number
  readonly termsFrom: number
  /** A checksum over the checksums of the partition's records. */
  readonly crc: number
  /** A checksum of the partition's entries: two 32-bit words for each of its 64 hash buckets. */
  readonly digest: readonly number[]
  /**
   * The partition's invalidated tags (engine/tag-invalidations.ts) in base64. The field is absent if no tag is
   * invalidated.
   */
  readonly invalidations?: string
  /** The number of records with times of last use. They may refer to entries in the base snapshots. */
  readonly useRecords?: number
  /** The times of last use are saved up to this time on the partition's clock. Version 1.4 leaves it out. */
  readonly usesUntilMs?: number
  /**
   * Set if the records only add to the times of the base snapshot. It counts the times that were added since the last
   * snapshot that has them all.
   */
  readonly addedUses?: number
  /**
   * A flag for each of the partition's 64 hash buckets. It is 1 if this snapshot lists the bucket's live entries, and 0
   * if the bucket is unchanged since the base snapshot.
   */
  readonly described: readonly number[]
}

export function encodeJson(value: SnapshotManifest | PartitionSummary): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(value))
}

/** Validates a region in a manifest. Only the fields that every snapshot format has are checked. */
const isRegion = is.recordOf({ regionId: is.count, name: is.text })
/** Checks the field that the metadata of snapshots and backups has in every format. */
export const hasFormat: is.Check<{ readonly format: number }> = is.recordOf({ format: is.count })
const isManifest = is.recordOf({
  id: is.text,
  base: is.nullable(is.text),
  chain: is.count,
  clusterId: is.text,
  startedMs: is.number,
  finishedMs: is.number,
  partitions: is.listOf(is.count),
  skipped: is.listOf(is.recordOf({ partition: is.count, reason: is.text })),
  regions: is.listOf(isRegion),
  entries: is.count,
  crc: is.count,
  markRecords: is.nullable(is.count),
})

/** Parses and validates a manifest. @throws CacheError DATA_LOSS, VERSION_MISMATCH */
export function decodeManifest(id: string, body: Uint8Array): SnapshotManifest {
  const manifest = parseJson(UTF8.decode(body), hasFormat)
  if (manifest === undefined) throw new CacheError('DATA_LOSS', `the manifest of snapshot ${id} is damaged`)
  if (manifest.format > FORMAT || manifest.format < FORMAT_MIN) {
    const advice =
      manifest.format > FORMAT ? 'start a newer release of ringcache' : 'read it with an older release'
    throw new CacheError(
      'VERSION_MISMATCH',
      `snapshot ${id} has format ${manifest.format}, this release reads ${FORMAT_MIN} to ${FORMAT}: ${advice}, or delete it`,
    )
  }
  if (!isManifest(manifest)) throw new CacheError('DATA_LOSS', `the manifest of snapshot ${id} is damaged`)
  const read = manifest as SnapshotManifest
  if (read.id !== id)
    throw new CacheError('DATA_LOSS', `the manifest of snapshot ${id} belongs to another snapshot`)
  return read
}

const UTF8 = new TextDecoder()

export const isSummary: is.Check<object> = is.recordOf({
  partition: is.count,
  partitionEpoch: is.count,
  lastEpoch: is.count,
  lastSequence: is.count,
  clockMs: is.number,
  stop: is.nullable(
    is.recordOf({ incarnation: is.text, members: is.texts, resumedAt: is.optional(is.count), log: is.text }),
  ),
  entries: is.count,
  records: is.count,
  termsFrom: is.count,
  crc: is.count,
  digest: is.listOf(is.count),
  invalidations: is.nullable(is.text),
  useRecords: is.nullable(is.count),
  usesUntilMs: is.nullable((ms): ms is number => Number.isFinite(ms)),
  addedUses: is.nullable(is.count),
  described: is.listOf(is.count),
})

/** Parses and validates a partition summary. @throws CacheError DATA_LOSS */
export function decodeSummary(body: Uint8Array): PartitionSummary {
  const summary = parseJson(UTF8.decode(body), isSummary)
  if (summary === undefined) throw new CacheError('DATA_LOSS', 'the summary of a partition is damaged')
  return summary as PartitionSummary
}
