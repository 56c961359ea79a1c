/**
 * Descriptions in a snapshot: the manifest, whose synced write at the end makes the snapshot valid, and a summary of
 * each partition. Both are JSON with a checksum, so that later formats can add fields.
 *
 * **Formats.** A node reads the formats from FORMAT_MIN to FORMAT and writes FORMAT. Changes that older readers would
 * misread (to entries, records, keys or terms) raise FORMAT; optional fields do not. A snapshot without any such change
 * keeps the format that can hold it, so that older releases read it: format 1 has no grace periods and no entries that
 * an invalidated tag hides, format 2 no values older than the version of their entry, format 3 no encrypted records,
 * format 4 no invalidation stamps of tags and no write stamps, format 5 no pending clears. FORMAT_MIN never rises:
 * every release reads the snapshots of all earlier ones.
 */

import { CacheError } from '../kernel/errors.ts'
import type { SealedWith } from '../security/sealer.ts'
import type { RegionRecord } from '../topology/topology.ts'
import { isCount, isListOf, isNumber, isOptional, isRecordOf, isText, parseDescription } from './described.ts'

export const FORMAT = 6
/** The format of snapshots without pending clears. */
export const FORMAT_STAMPED = 5
/** The format of encrypted snapshots without invalidation stamps and write stamps. */
export const FORMAT_SEALED = 4
/** The format of snapshots that are not encrypted, either. */
export const FORMAT_CLEAR = 3
/** The format of snapshots without values older than their entries' versions. */
export const FORMAT_GRACE = 2
/** The format of snapshots without grace periods and hidden entries, too. */
export const FORMAT_PLAIN = 1
const FORMAT_MIN = 1

export type SnapshotKind = 'full' | 'incremental'

/** Log position of a partition when it was sealed. */
export interface SnapshotPosition {
  readonly partitionEpoch: number
  /** Version of the last applied operation. */
  readonly lastEpoch: number
  readonly lastSequence: number
  /** Time of the partition's clock. */
  readonly clockMs: number
  /** Of a partition with other sites, saved by a process that took no more writes. Its `log` is in base64. */
  readonly stop?: { readonly incarnation: string; readonly members: readonly string[]; readonly log: string }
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
  /** The snapshot on which it builds; null for a full one. */
  readonly base: string | null
  /** Number of snapshots needed to read it, itself included. */
  readonly chain: number
  readonly clusterId: string
  readonly node: string
  readonly startedMs: number
  readonly finishedMs: number
  readonly partitions: readonly number[]
  readonly skipped: readonly SkippedPartition[]
  /** The regions at that time, so that a restore finds them by name. */
  readonly regions: readonly RegionRecord[]
  /** Live entries in all its partitions. */
  readonly entries: number
  /** Entries written to this snapshot. The others are in those on which it builds. */
  readonly writtenEntries: number
  readonly rawBytes: number
  readonly storedBytes: number
  readonly records: number
  /** Checksum over those of the partition summaries. */
  readonly crc: number
  /** Number of records with invalidation stamps of tags. Missing: none. */
  readonly markRecords?: number
  /** What all other records are encrypted with. Missing: nothing. */
  readonly sealedWith?: SealedWith
}

export interface PartitionSummary extends SnapshotPosition {
  readonly partition: number
  /** Live entries. */
  readonly entries: number
  readonly writtenEntries: number
  readonly rawBytes: number
  readonly storedBytes: number
  /** Number of records with entries, pieces and terms. The terms begin at `termsFrom`. */
  readonly records: number
  readonly termsFrom: number
  /** Checksum over those of the records. */
  readonly crc: number
  /** Digest of the partition: 64 buckets of two words. */
  readonly digest: readonly number[]
  /** Invalidated tags (engine/tag-invalidations.ts), in base64. Missing: none. */
  readonly invalidations?: string
  /** By bucket. 1: its terms are in this snapshot; 0: it is unchanged since the base. */
  readonly described: readonly number[]
}

export function encodeJson(value: SnapshotManifest | PartitionSummary): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(value))
}

/** What every format has. */
const isRegion = isRecordOf({ regionId: isCount, name: isText })
const isManifest = isRecordOf({
  id: isText,
  base: isOptional(isText),
  chain: isCount,
  clusterId: isText,
  startedMs: isNumber,
  finishedMs: isNumber,
  partitions: isListOf(isCount),
  skipped: isListOf(isRecordOf({ partition: isCount, reason: isText })),
  regions: isListOf(isRegion),
  entries: isCount,
  crc: isCount,
  markRecords: isOptional(isCount),
})

/** @throws CacheError DATA_LOSS, VERSION_MISMATCH */
export function decodeManifest(id: string, body: Uint8Array): SnapshotManifest {
  const manifest = parseDescription(UTF8.decode(body))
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

const SUMMARY = {
  partition: isCount,
  partitionEpoch: isCount,
  lastEpoch: isCount,
  lastSequence: isCount,
  clockMs: isNumber,
  stop: isOptional(isRecordOf({ incarnation: isText, members: isListOf(isText), log: isText })),
  entries: isCount,
  records: isCount,
  termsFrom: isCount,
  crc: isCount,
  digest: isListOf(isCount),
  invalidations: isOptional(isText),
  described: isListOf(isCount),
}

export const isSummary: (value: unknown) => boolean = isRecordOf(SUMMARY)

/** @throws CacheError DATA_LOSS */
export function decodeSummary(body: Uint8Array): PartitionSummary {
  let summary: unknown
  try {
    summary = JSON.parse(UTF8.decode(body))
  } catch (cause) {
    throw new CacheError('DATA_LOSS', 'the summary of a partition is damaged', { cause })
  }
  if (!isSummary(summary)) throw new CacheError('DATA_LOSS', 'the summary of a partition is damaged')
  return summary as PartitionSummary
}
