/**
 * The descriptions in a backup, which are JSON objects in its location:
 *
 * ```
 * <name>/begun.json          what the run is to back up; written first
 * <name>/parts/<part>.data   records of the partitions that one node wrote (part-stream.ts)
 * <name>/parts/<part>.json   what the part contains, and where; written after its data
 * <name>/manifest.json       written last; without it the backup is not valid
 * ```
 *
 * Each JSON object begins with a line that contains its CRC-32, which detects any changed bit.
 *
 * **Formats.** A node reads the formats from FORMAT_MIN to FORMAT. Changes that older readers would misread raise FORMAT,
 * including those to entries and records; optional fields do not. Each object has the lowest format that can hold it, so
 * that older releases read it: format 2 has grace periods, and entries that an invalidated tag hides; format 3 has values
 * older than the version of their entry; format 4 is encrypted; format 5 has stamps, and may be encrypted;
 * format 6 has pending clears, too. FORMAT_MIN never rises: every release reads the backups of all earlier ones.
 */

import { crc32 } from 'node:zlib'
import { CacheError, invalidArgument } from '../kernel/errors.ts'
import { isName, NAME_ALLOWED } from '../kernel/ids.ts'
import type { SealedWith } from '../security/sealer.ts'
import { type BackupCallOptions, type BackupStore, readWhole } from '../snapshot/backup-store.ts'
import { isCount, isListOf, isNumber, isRecordOf, isText, parseDescription } from '../snapshot/described.ts'
import { isSummary, type PartitionSummary } from '../snapshot/manifest.ts'
import type { SecurityRecord } from '../topology/security-record.ts'
import type { RegionRecord } from '../topology/topology.ts'

const FORMAT = 6
export const FORMAT_MIN = 1
/** A partition takes about 2 KiB in the description of a part. */
const JSON_BYTES_MAX = 256 * 1024 * 1024

/** Partitions that one node wrote to one object. */
export interface BackupPart {
  readonly name: string
  /** Size of its data object. */
  readonly bytes: number
  /** Checksum of its description. */
  readonly crc: number
  /** Partitions that are read from this part. The others are read from another one. */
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
  /** Nodes that wrote its parts. */
  readonly nodes: readonly string[]
  readonly regions: readonly RegionRecord[]
  /** Missing: the cluster had neither access rules nor revocations, or its release did not save them. */
  readonly security?: Pick<SecurityRecord, 'rules' | 'revoked'>
  readonly parts: readonly BackupPart[]
  /** Partitions that started over before they were saved, so that they may lack acknowledged writes. Missing: none. */
  readonly lostPartitions?: number
  readonly entries: number
  /** Bytes of entries before packing. */
  readonly rawBytes: number
  /** Bytes of the parts that are used. */
  readonly storedBytes: number
  /** One for each master key that its parts are encrypted with, so that a reader can check that it has them. */
  readonly sealedWith?: readonly SealedWith[]
}

/** What a run is to back up, so that another run can continue it. */
export interface BackupBeginning {
  readonly format: number
  readonly name: string
  readonly clusterId: string
  readonly clusterName: string
  readonly startedMs: number
  readonly epoch: number
  /**
   * Partition epochs at the beginning of the run. A part written in an older epoch may lack writes that were
   * acknowledged by then.
   */
  readonly partitionEpochs: readonly number[]
}

/** Description of a part. */
export interface PartRecord {
  readonly format: number
  readonly name: string
  readonly clusterId: string
  readonly node: string
  readonly startedMs: number
  readonly finishedMs: number
  /** Size of its data object. */
  readonly bytes: number
  readonly partitions: readonly PartPartition[]
  /** What its records are encrypted with. Missing: nothing. */
  readonly sealedWith?: SealedWith
}

export interface PartPartition {
  readonly summary: PartitionSummary
  /** Start of its records, of its terms and of its summary, and the end of the summary. */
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

/** Undefined unless the backup spans a loss. */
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

/** @returns the CRC-32 of its JSON */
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
 * @throws CacheError INVALID_ARGUMENT if there is no such object, DATA_LOSS, VERSION_MISMATCH, and errors of the store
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
  const value = parseDescription(bytes.toString('utf8', CRC_LINE_BYTES))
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

const isOffsets = (value: unknown): boolean => isListOf(isCount)(value) && (value as number[]).length === 4
const isPartition = isRecordOf({ summary: isSummary, offsets: isOffsets })
const isPart = isRecordOf({ name: isText, bytes: isCount, crc: isCount, partitions: isListOf(isCount) })
const COMMON = { name: isText, clusterId: isText, startedMs: isNumber }
const isPartRecord = isRecordOf({
  ...COMMON,
  finishedMs: isNumber,
  bytes: isCount,
  partitions: isListOf(isPartition),
})
const isBeginning = isRecordOf({ ...COMMON, epoch: isCount, partitionEpochs: isListOf(isCount) })
const isTexts = isListOf(isText)
const isSecurity = isRecordOf({
  rules: isListOf(
    isRecordOf({
      pattern: isText,
      regions: isTexts,
      channels: isTexts,
      permissions: isTexts,
      roles: isTexts,
    }),
  ),
  revoked: isListOf(isRecordOf({ id: isText, untilMs: isCount })),
})
const isManifest = isRecordOf({
  ...COMMON,
  security: (value) => value === undefined || isSecurity(value),
  finishedMs: isNumber,
  partitions: isCount,
  regions: isListOf(isRecordOf({ regionId: isCount, name: isText })),
  parts: isListOf(isPart),
})

function isDescribed(object: string, value: unknown): boolean {
  if (object.endsWith(`/${MANIFEST}`)) return isManifest(value)
  return object.endsWith(`/${BEGINNING}`) ? isBeginning(value) : isPartRecord(value)
}

/** As `readDescribed`, but undefined if there is no such object. */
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
