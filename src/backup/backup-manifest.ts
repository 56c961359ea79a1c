/**
 * The JSON metadata files (descriptions) of a backup. A backup has this layout:
 *
 * ```
 * <name>/begun.json          the scope of the backup; written first
 * <name>/parts/<part>.data   records of the partitions that one node wrote (part-stream.ts)
 * <name>/parts/<part>.json   the part's partitions and their offsets; written after its data
 * <name>/manifest.json       written last; without it the backup is not valid
 * ```
 *
 * Each JSON file begins with a line that contains its CRC-32, which detects any changed bit.
 *
 * **Formats.** A node reads the formats from FORMAT_MIN to FORMAT. Any change that older readers would misread raises
 * FORMAT, including changes to entries and records. New optional fields do not raise it. A part has the format of its
 * snapshot (snapshot/manifest.ts), and the manifest has the highest format of its parts.
 *
 * - Format 2 adds grace periods, and entries that are hidden because one of their tags was invalidated.
 * - Format 3 adds values that are older than the version of their entry.
 * - Format 4 is encrypted.
 * - Format 5 adds the logical timestamps that order writes and tag invalidations, and may be encrypted.
 * - Format 6 adds `clear` operations that have not finished removing their entries.
 * - Format 7 adds entries with a recorded time to live, and the mark of a cached absence.
 *
 * FORMAT_MIN never rises, so every release reads the backups of all earlier releases.
 */

import { crc32 } from 'node:zlib'
import { CacheError, invalidArgument } from '../kernel/errors.ts'
import { isName, NAME_ALLOWED } from '../kernel/ids.ts'
import * as is from '../kernel/shapes.ts'
import { parseJson } from '../kernel/shapes.ts'
import type { SealedWith } from '../security/sealer.ts'
import { type BackupCallOptions, type BackupStore, readWhole } from '../snapshot/backup-store.ts'
import { hasFormat, isSummary, type PartitionSummary } from '../snapshot/manifest.ts'
import type { SecurityRecord } from '../topology/security-record.ts'
import type { RegionRecord } from '../topology/topology.ts'

const FORMAT = 7
/** The oldest format that a node reads. It never rises, because stored data must open in every later release. */
export const FORMAT_MIN = 1
/** The size limit for a JSON metadata file. Each partition takes about 2 KiB in a part's metadata. */
const JSON_BYTES_MAX = 256 * 1024 * 1024

/** A part of a backup, which is a set of partitions that one node wrote to one data object. */
export interface BackupPart {
  readonly name: string
  /** The size of the part's data object. */
  readonly bytes: number
  /** The checksum of the part's JSON metadata file. */
  readonly crc: number
  /**
   * The partitions to read from this part of the backup. The part may also contain older copies of other partitions,
   * which readers ignore.
   */
  readonly partitions: readonly number[]
}

export interface BackupManifest {
  readonly format: number
  readonly name: string
  readonly clusterId: string
  readonly clusterName: string
  /** Topology epochs at the beginning and end of the run. */
  readonly epochs: readonly [number, number]
  readonly partitions: number
  readonly startedMs: number
  readonly finishedMs: number
  /** The nodes that wrote the backup's parts. */
  readonly nodes: readonly string[]
  readonly regions: readonly RegionRecord[]
  /**
   * The cluster's access rules and revoked credentials. The field is absent if the cluster had neither, or if its
   * release did not save them.
   */
  readonly security?: Pick<SecurityRecord, 'rules' | 'revoked'>
  readonly parts: readonly BackupPart[]
  /**
   * The number of partitions that lost their replicas while the backup ran, before their data was saved. These
   * partitions may lack acknowledged writes. The field is absent if the number is 0.
   */
  readonly lostPartitions?: number
  readonly entries: number
  /** The total size of the entries before compression. */
  readonly rawBytes: number
  /** The total stored size of the parts listed in `parts`. */
  readonly storedBytes: number
  /**
   * Identifies the master keys with which the backup is encrypted, so that a reader can check in advance that it has
   * them all.
   */
  readonly sealedWith?: readonly SealedWith[]
}

/** The content of `begun.json`, which records the scope of a backup so that another run can resume it. */
export interface BackupBeginning {
  readonly format: number
  readonly name: string
  readonly clusterId: string
  readonly clusterName: string
  readonly startedMs: number
  readonly epoch: number
  /**
   * The epoch of each partition when the backup began. The backup rejects partition data from an older epoch, because
   * that data may lack acknowledged writes.
   */
  readonly partitionEpochs: readonly number[]
}

/** The content of a part's JSON metadata file. */
export interface PartRecord {
  readonly format: number
  readonly name: string
  readonly clusterId: string
  readonly node: string
  readonly startedMs: number
  readonly finishedMs: number
  /** The size of the part's data object. */
  readonly bytes: number
  readonly partitions: readonly PartPartition[]
  /** The key with which the part's records are encrypted. The field is absent if the records are not encrypted. */
  readonly sealedWith?: SealedWith
}

export interface PartPartition {
  readonly summary: PartitionSummary
  /**
   * Four byte offsets that locate the partition in the part's data file: the start of the entries, the start of the
   * entry hashes, and the start and end of the partition's summary.
   */
  readonly offsets: readonly [number, number, number, number]
}

export const MANIFEST = 'manifest.json'
const BEGINNING = 'begun.json'

/** @throws CacheError INVALID_ARGUMENT */
export function checkBackupName(name: string): void {
  if (isName(name)) return
  throw invalidArgument(
    `${JSON.stringify(name.slice(0, 80))} is not a valid backup name: use ${NAME_ALLOWED}`,
  )
}

/**
 * Returns a message about the partitions that lost their replicas during the backup, or undefined if no partition did.
 */
export function lossOf({ lostPartitions, partitions }: BackupManifest): string | undefined {
  if (lostPartitions === undefined) return undefined
  return `${lostPartitions} of ${partitions} partitions lost their replicas before they were saved, so entries may be missing or outdated`
}

export function manifestName(backup: string): string {
  return `${backup}/${MANIFEST}`
}

export function beginningName(backup: string): string {
  return `${backup}/${BEGINNING}`
}

export function partsPrefix(backup: string): string {
  return `${backup}/parts/`
}

export function partRecordName(backup: string, part: string): string {
  return `${partsPrefix(backup)}${part}.json`
}

export function partDataName(backup: string, part: string): string {
  return `${partsPrefix(backup)}${part}.data`
}

type Described = BackupManifest | BackupBeginning | PartRecord

/**
 * Writes a JSON metadata file, preceded by a checksum line.
 * @returns the CRC-32 of the JSON text
 */
export async function writeDescribed(
  store: BackupStore,
  object: string,
  value: Described,
  options?: BackupCallOptions,
): Promise<number> {
  const body = Buffer.from(JSON.stringify(value))
  const crc = crc32(body)
  await store.put(object, pieces(Buffer.from(`${crcText(crc)}\n`), body), options)
  return crc
}

export interface ReadDescription<T> {
  readonly value: T
  readonly crc: number
}

/**
 * Reads and validates a JSON metadata file.
 * @throws CacheError INVALID_ARGUMENT if the object does not exist, DATA_LOSS if it is damaged, VERSION_MISMATCH if its
 * format is unsupported, or any error of the store
 */
async function readDescribed<T extends Described>(
  store: BackupStore,
  object: string,
  options?: BackupCallOptions,
): Promise<ReadDescription<T>> {
  const bytes = Buffer.from(await readWhole(store, object, JSON_BYTES_MAX, options))
  const crc = crc32(bytes.subarray(CRC_LINE_BYTES))
  if (bytes.length <= CRC_LINE_BYTES || bytes.toString('latin1', 0, CRC_LINE_BYTES) !== `${crcText(crc)}\n`)
    throw damagedObject(store, object, 'its checksum is wrong')
  const value = parseJson(bytes.toString('utf8', CRC_LINE_BYTES), hasFormat)
  if (value === undefined) throw damagedObject(store, object, 'it is not a valid manifest')
  if (value.format > FORMAT || value.format < FORMAT_MIN) {
    const advice = value.format > FORMAT ? 'use a newer release of ringcache' : 'use an older release'
    throw new CacheError(
      'VERSION_MISMATCH',
      `${object} in ${store.where} has format ${value.format}, but this release reads ${FORMAT_MIN} to ${FORMAT}: ${advice}`,
    )
  }
  if (!isDescribed(object, value))
    throw damagedObject(store, object, 'required fields are missing or invalid')
  return { value: value as T, crc }
}

const isOffsets = (value: unknown): value is number[] => is.listOf(is.count)(value) && value.length === 4
const isPartition = is.recordOf({ summary: isSummary, offsets: isOffsets })
const isPart = is.recordOf({ name: is.text, bytes: is.count, crc: is.count, partitions: is.listOf(is.count) })
const COMMON = { name: is.text, clusterId: is.text, startedMs: is.number }
const isPartRecord = is.recordOf({
  ...COMMON,
  finishedMs: is.number,
  bytes: is.count,
  partitions: is.listOf(isPartition),
})
const isBeginning = is.recordOf({ ...COMMON, epoch: is.count, partitionEpochs: is.listOf(is.count) })
const isSecurity = is.recordOf({
  rules: is.listOf(
    is.recordOf({
      pattern: is.text,
      regions: is.texts,
      channels: is.texts,
      permissions: is.texts,
      roles: is.texts,
    }),
  ),
  revoked: is.listOf(is.recordOf({ id: is.text, untilMs: is.count })),
})
const isManifest = is.recordOf({
  ...COMMON,
  security: is.optional(isSecurity),
  finishedMs: is.number,
  partitions: is.count,
  regions: is.listOf(is.recordOf({ regionId: is.count, name: is.text })),
  parts: is.listOf(isPart),
})

function isDescribed(object: string, value: unknown): boolean {
  if (object.endsWith(`/${MANIFEST}`)) return isManifest(value)
  return object.endsWith(`/${BEGINNING}`) ? isBeginning(value) : isPartRecord(value)
}

/** Works like `readDescribed`, but returns undefined if the object does not exist. */
export async function findDescribed<T extends Described>(
  store: BackupStore,
  object: string,
  options?: BackupCallOptions,
): Promise<ReadDescription<T> | undefined> {
  try {
    return await readDescribed<T>(store, object, options)
  } catch (error) {
    if (error instanceof CacheError && error.code === 'INVALID_ARGUMENT') return undefined
    throw error
  }
}

export function damagedObject(store: BackupStore, object: string, why: string): CacheError {
  return new CacheError(
    'DATA_LOSS',
    `${object} in ${store.where} is damaged: ${why}. Use another backup, or skip the damaged data with --skip-damaged`,
  )
}

const CRC_LINE_BYTES = 9

function crcText(crc: number): string {
  return crc.toString(16).padStart(CRC_LINE_BYTES - 1, '0')
}

async function* pieces(...parts: readonly Uint8Array[]): AsyncIterable<Uint8Array> {
  yield* parts
}
