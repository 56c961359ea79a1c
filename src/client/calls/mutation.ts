/**
 * A mutation describes a write of one key: it encodes the request for each attempt, and decodes the result. This base
 * class handles the fields that all writes share. EXPIRE and TOUCH need no more than that, and the other writes have
 * subclasses in src/client/operations.
 */

import { type ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { refuseUnknown } from '../../kernel/option-checks.ts'
import { specOf } from '../../wire/operation-specs.ts'
import {
  ConditionCode,
  Flag,
  type Opcode,
  TAG_BYTES_MAX,
  TAGS_MAX,
  TTL_BEGUN,
  TTL_BEGUN_VERSION,
  TTL_KEPT,
  VALUE_VERSION_OFFSET,
  writeOperationId,
  writeOperationStart,
  writeTarget,
} from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import type { PooledCopy } from '../connection/copy-pool.ts'
import { clusterOf } from '../operations/version-origin.ts'
import { durabilityCode, type SetOptions, type WriteOptions } from '../options/client-options.ts'
import type { PendingOperation } from '../order/pending-operation.ts'
import type { StoredEntry } from '../order/pending-writes.ts'
import type { CallServices } from './call.ts'
import type { OperationId } from './operation-ids.ts'
import type { Link } from './pending.ts'
import { expectStatus } from './read-call.ts'
import { durabilityFor, replicationOf } from './replication.ts'
import type { SetResult } from './shown-entry.ts'
import type { RegionHandle, Target } from './target.ts'

/** Wraps a value that a write returns, so that a stored `true` or `undefined` is not mistaken for a status. */
export class Answer {
  readonly value: unknown

  constructor(value: unknown) {
    this.value = value
  }
}

export type WriteOutcome = Version | SetResult<unknown> | number | boolean | Answer

/** Defaults of the client or region for writes without options of their own. */
export interface WriteDefaults {
  readonly ttlMs: number
  readonly durability: number
}

export class Mutation {
  opcode: Opcode
  flags = 0
  /** How many replicas must hold the write before it is acknowledged. With 0, the durability in `flags` decides. */
  replication: number
  /** The time to live, or −1 if none was given. */
  ttlMs = -1
  /** Whether a SET leaves the entry's expiry unchanged, in which case `ttlMs` is not sent. */
  keepsExpiry = false
  /** The entry's own time to live if `ttlMs` is only what is left of it (`OWN_TTL`), or else −1. */
  ownTtlMs = -1
  /** This field and the next hold the entry version that a conditional write expects. */
  conditionEpoch = 0
  conditionSequence = 0
  /** The id of the cluster that issued the expected version, if it is known. */
  conditionCluster: string | undefined
  /** The pooled buffer that holds the value; released when the write has finished. */
  copy: PooledCopy | undefined
  /** Whether the value in `copy` is small enough to be written into a frame. */
  isInline = false
  /**
   * Runs when the write has failed for good, before it leaves the call order. Only a delete that the client may repeat
   * has this field.
   */
  declare onFailure?: (key: string, error: CacheError, write: PendingOperation | undefined) => void

  constructor(opcode: Opcode, options: WriteOptions | undefined, defaults: WriteDefaults) {
    this.opcode = opcode
    const durability =
      options?.durability === undefined ? defaults.durability : durabilityCode(options.durability)
    this.flags = durability << 2
    this.replication = replicationOf(options)
  }

  /** The value, if it is too large for the request frame and has to be uploaded beforehand. */
  get upload(): PooledCopy | undefined {
    return this.isInline ? undefined : this.copy
  }

  get valueBytes(): number {
    return this.copy?.bytes.length ?? 0
  }

  /**
   * Whether the write stores a loader's result. Such a write needs no place in the call order, because any other write
   * of the key ends its fill lease (the right to store the loaded value), and the node then refuses it.
   */
  get isLoad(): boolean {
    return false
  }

  /** Whether the write may be replaced with a deletion if a later invalidation takes effect before it is sent. */
  get isDroppable(): boolean {
    return false
  }

  /**
   * Turns a droppable write into a deletion.
   * @param _replaced the version of a value that the deletion removes even if it is newer than the invalidation
   */
  drop(_replaced?: Version): void {}

  /** Returns the entry that the write may create, so that a later invalidation can tell whether it applies to it. */
  entriesOf(region: RegionHandle, key: string): StoredEntry[] {
    return specOf(this.opcode).creates ? [{ region, key, tags: [], isVersionless: true }] : []
  }

  setTtl(ttlMs: number): void {
    if (ttlMs < 0) return
    this.ttlMs = ttlMs
    this.flags |= Flag.ttl
  }

  setCondition(when: SetOptions['when']): void {
    if (when === undefined) return
    if (typeof when === 'object' && when !== null) {
      const isValueVersion = 'valueVersion' in when && when.valueVersion !== undefined
      const name: string = isValueVersion ? 'valueVersion' : 'version'
      const version: unknown = isValueVersion ? when.valueVersion : (when as { version?: unknown }).version
      if (!isVersion(version)) throw invalidArgument(`when.${name} must be a version that a call returned`)
      refuseUnknown(when, [name], 'a condition')
      this.conditionEpoch = version.partitionEpoch + (isValueVersion ? VALUE_VERSION_OFFSET : 0)
      this.conditionSequence = version.sequence
      this.conditionCluster = clusterOf(version)
      this.flags |= ConditionCode.version << 4
    } else if (when === 'absent' || when === 'present') {
      this.flags |= ConditionCode[when] << 4
    } else {
      throw invalidArgument("when must be 'absent', 'present', { version } or { valueVersion }")
    }
  }

  /**
   * Encodes one attempt of the write.
   * @param id the id by which a node recognizes a retry, or undefined for a member of an atomic group
   * @param uploadId the upload that holds the value, or −1 if nothing was uploaded
   */
  encode(
    w: ByteWriter,
    timeoutMs: number,
    target: Target,
    id: OperationId | undefined,
    uploadId: number,
    link: Link,
  ): void {
    if (this.copy?.isReleased === true)
      throw new CacheError('INTERNAL', 'a write that is over was sent again')
    const session = id?.sessionFor(link.ids)
    let flags = session === undefined ? this.flags : this.flags | Flag.session
    if (this.replication > 0) {
      const durability = durabilityFor(this.replication, (flags & Flag.durability) >> 2, target)
      flags = (flags & ~Flag.durability) | (durability << 2)
    }
    writeOperationStart(w, uploadId < 0 ? this.opcode : this.uploadedOpcode, flags, timeoutMs)
    writeTarget(w, target.regionId, target.partitionEpoch, target.key, 0, target.keyEnd)
    writeOperationId(w, id?.counter ?? 0, session)
    if (flags & Flag.ttl) this.#writeTtl(w, link)
    if ((flags & Flag.condition) >> 4 === ConditionCode.version) {
      w.varint(conditionEpochToSend(this.conditionEpoch, this.conditionCluster, target))
      w.varint(this.conditionSequence)
    }
    this.writeFields(w, uploadId, link)
  }

  /**
   * Reads the payload of the result. Returns an error if a value in it cannot be decoded.
   * @throws CacheError PROTOCOL_ERROR when the payload is malformed
   */
  readResult(
    status: number,
    _r: ByteReader,
    _services: CallServices,
    _region: RegionHandle,
    _key: string,
  ): WriteOutcome | CacheError {
    expectStatus(status, Status.ok, Status.absent)
    return status === Status.ok
  }

  /** The opcode to use if the value was uploaded separately. */
  protected get uploadedOpcode(): Opcode {
    return this.opcode
  }

  /** Writes what follows the common part. */
  protected writeFields(_w: ByteWriter, _uploadId: number, _link: Link): void {}

  #writeTtl(w: ByteWriter, { protocolVersion, name: node }: Link): void {
    // The encoding of `ownTtlMs` depends on the node's protocol version, so the write is retried until that is known.
    if (this.ownTtlMs >= 0 && protocolVersion === 0)
      throw new CacheError('UNAVAILABLE', `${node} has not answered yet`, { node })
    if (this.ownTtlMs >= 0 && protocolVersion >= TTL_BEGUN_VERSION) {
      w.varint(TTL_BEGUN)
      w.varint(this.ownTtlMs)
    }
    w.varint(this.keepsExpiry ? TTL_KEPT : this.ttlMs)
  }
}

/**
 * Returns the epoch to send for a version condition. A version from another cluster gets epoch 0, which no entry has,
 * so the condition fails.
 */
export function conditionEpochToSend(
  conditionEpoch: number,
  clusterId: string | undefined,
  { topology }: Target,
): number {
  return clusterId === undefined || clusterId === topology.clusterId ? conditionEpoch : 0
}

/**
 * Returns undefined for an empty list.
 * @param roles the roles that may access the entry, which are stored as tags
 */
export function encodeTags(
  tagOrTags: string | readonly string[],
  roles: readonly Uint8Array[] = [],
): Uint8Array | undefined {
  const tags = listOfTags(tagOrTags)
  if (tags.length + roles.length === 0) return undefined
  const unique = new Set(tags)
  if (unique.size + roles.length > TAGS_MAX)
    throw invalidArgument(`${unique.size + roles.length} tags; at most ${TAGS_MAX} are allowed`)
  const w = new ByteWriter(64)
  w.varint(unique.size + roles.length)
  for (const role of roles) w.blob(role)
  for (const tag of unique) {
    checkTag(tag)
    w.text(tag)
  }
  return w.toBytes()
}

/** @throws CacheError INVALID_ARGUMENT */
export function listOfTags(tagOrTags: string | readonly string[]): readonly string[] {
  if (typeof tagOrTags === 'string') return [tagOrTags]
  if (Array.isArray(tagOrTags)) return tagOrTags
  throw invalidArgument('tags must be a string or an array of strings')
}

/** @throws CacheError INVALID_ARGUMENT */
export function checkTag(tag: unknown): void {
  const bytes = typeof tag === 'string' ? Buffer.byteLength(tag) : 0
  if (bytes === 0 || bytes > TAG_BYTES_MAX)
    throw invalidArgument(`a tag must be a string of 1 to ${TAG_BYTES_MAX} bytes`)
}

function isVersion(version: unknown): version is { partitionEpoch: number; sequence: number } {
  if (typeof version !== 'object' || version === null) return false
  const { partitionEpoch, sequence } = version as { partitionEpoch?: unknown; sequence?: unknown }
  return isNonNegativeInteger(partitionEpoch) && isNonNegativeInteger(sequence)
}

function isNonNegativeInteger(value: unknown): boolean {
  return Number.isSafeInteger(value) && (value as number) >= 0
}
