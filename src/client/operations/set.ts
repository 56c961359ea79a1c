/**
 * The writes that store a value. SET is the ordinary write. FILL adds a grace period or a fill lease, which is a
 * loader's right to store its result. REWRITE replaces only the value of an entry and leaves its metadata alone.
 */

import { ByteReader, type ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { refuseUnknown } from '../../kernel/option-checks.ts'
import { roleTag } from '../../kernel/role-tags.ts'
import { ABSENCE_VERSION, withAbsenceMark, withoutAbsenceMark } from '../../wire/absences.ts'
import { Codec, Flag, Opcode, TAG_BYTES_MAX, writeReadAt } from '../../wire/operations.ts'
import { readRoleList, readTagList, Status } from '../../wire/results.ts'
import type { CallServices } from '../calls/call.ts'
import { encodeTags, Mutation, type WriteDefaults, type WriteOutcome } from '../calls/mutation.ts'
import type { OperationId } from '../calls/operation-ids.ts'
import type { Link } from '../calls/pending.ts'
import { expectStatus } from '../calls/read-call.ts'
import { readFailedCondition } from '../calls/shown-entry.ts'
import type { RegionHandle, Target } from '../calls/target.ts'
import { copyToBuffer } from '../codecs/buffers.ts'
import { ABSENCE, type ValueCodec } from '../codecs/value-codec.ts'
import { type CopyPool, POOLED_BYTES_MIN } from '../connection/copy-pool.ts'
import type { ReadPoint } from '../loading/read-point.ts'
import { parseGraceMs, parseTtlMs, type SetOptions, type WriteOptions } from '../options/client-options.ts'
import type { StoredEntry } from '../order/pending-writes.ts'
import { type AccessControl, readVersion } from './entry.ts'

/** Larger values are uploaded separately from their operation, so that a frame can hold several operations. */
export const INLINE_SET_BYTES_MAX: number = 32 * 1024

/** An internal option of `set` with which the entry keeps its expiry. It takes effect only beside a `ttl`. */
export const KEEP_EXPIRY: unique symbol = Symbol('keep expiry')
/**
 * An internal option of `set` for an entry whose `ttl` is only the time that it has left. The option gives the entry's
 * own time to live in milliseconds, which `touch` restarts. If that is unknown, pass 0, and the region's applies.
 */
export const OWN_TTL: unique symbol = Symbol('own time to live')
/** An internal option of a conditional `set`, with the `ReadPoint` before which its value cannot have been read. */
export const READ_POINT: unique symbol = Symbol.for('ringcache read point')

/** The most roles for which one entry can be reserved. */
const ENTRY_ROLES_MAX = 16

export class SetMutation extends Mutation {
  /** Tag count and tags, encoded. */
  tags: Uint8Array | undefined
  codec = 0
  /** A private copy, kept until the write has finished. */
  value: Uint8Array | undefined
  /** How long the entry stays available as stale after its time to live. Only FILL and writes to a store send it. */
  graceMs = 0
  /** The token of the fill lease under which the value was loaded, or 0 if there is no lease. */
  leaseToken = 0
  /** Whether the value only records that a loader found nothing. */
  isAbsence = false
  /** The moment before the value was read, if the node is to refuse it after a later invalidation. */
  readPoint: ReadPoint | undefined

  override get valueBytes(): number {
    return this.value?.length ?? 0
  }

  override get isLoad(): boolean {
    return this.leaseToken > 0
  }

  override get isDroppable(): boolean {
    return (this.opcode === Opcode.set || this.opcode === Opcode.fill) && (this.flags & Flag.condition) === 0
  }

  /** Turns the write into a delete, because a later invalidation by this client covers its entry. */
  override drop(replacedVersion?: Version): void {
    this.opcode = Opcode.delete
    this.flags &= Flag.durability
    this.isInline = true
    if (replacedVersion !== undefined) this.setCondition({ valueVersion: replacedVersion })
  }

  override entriesOf(region: RegionHandle, key: string): StoredEntry[] {
    if (this.opcode === Opcode.rewrite || this.opcode === Opcode.storeDeletion) return []
    if (this.tags === undefined) return [{ region, key, tags: [] }]
    const r = new ByteReader(this.tags)
    const count = r.varint()
    return [{ region, key, tags: readTagList(r, count - readRoleList(r, count).length) }]
  }

  /**
   * Copies the value that was just encoded. The call that sends the mutation frees the copy.
   * @throws CacheError VALUE_TOO_LARGE
   */
  setValue(valueCodec: ValueCodec, valueBytesMax: number, copyPool: CopyPool | undefined): void {
    const length = checkSize(valueCodec, valueBytesMax)
    const encoded =
      valueCodec.start === 0 && valueCodec.end === valueCodec.bytes.length
        ? valueCodec.bytes
        : valueCodec.bytes.subarray(valueCodec.start, valueCodec.end)
    this.copy = length >= POOLED_BYTES_MIN ? copyPool?.copy(encoded) : undefined
    this.isInline = length <= INLINE_SET_BYTES_MAX
    this.value = this.copy?.bytes ?? copyToBuffer(encoded)
    this.codec = valueCodec.codec
  }

  override encode(
    w: ByteWriter,
    timeoutMs: number,
    target: Target,
    id: OperationId | undefined,
    uploadId: number,
    link: Link,
  ): void {
    const stamp = this.readPoint?.stampFor(target.partition, link)
    if (stamp !== undefined) writeReadAt(w, stamp)
    super.encode(w, timeoutMs, target, id, uploadId, link)
  }

  override readResult(
    status: number,
    r: ByteReader,
    services: CallServices,
    region: RegionHandle,
    key: string,
  ): WriteOutcome | CacheError {
    if (this.opcode === Opcode.rewrite) return super.readResult(status, r, services, region, key)
    if (this.opcode === Opcode.delete) {
      // `drop` made this write a delete. Return a version that matches no entry, as if the value had been invalidated.
      super.readResult(status, r, services, region, key)
      return { partitionEpoch: 0, sequence: 0 }
    }
    // The lease had ended, so the loaded value was not stored.
    if (status === Status.absent && this.leaseToken > 0) return false
    const isConditional = (this.flags & Flag.condition) !== 0
    if (status === Status.conditionFailed && isConditional)
      return readFailedCondition(r, services, region, key)
    expectStatus(status, Status.ok)
    const version = readVersion(r, services.router.topology.clusterId)
    return isConditional ? { ok: true, version } : version
  }

  protected override get uploadedOpcode(): Opcode {
    if (this.opcode === Opcode.rewrite) return Opcode.rewriteUploaded
    return this.opcode === Opcode.fill ? Opcode.fillUploaded : Opcode.setUploaded
  }

  protected override writeFields(w: ByteWriter, uploadId: number, link: Link): void {
    if (this.opcode === Opcode.delete) return
    if (this.tags !== undefined) w.raw(this.tags)
    if (this.opcode === Opcode.fill) {
      w.varint(this.graceMs)
      w.varint(this.leaseToken)
    }
    // The codec of an absence from a backup has the mark already.
    if (link.protocolVersion < ABSENCE_VERSION) w.uint8(withoutAbsenceMark(this.codec))
    else w.uint8(this.isAbsence ? withAbsenceMark(this.codec) : this.codec)
    if (uploadId < 0) w.blob(this.value as Uint8Array)
    else w.uint32(uploadId)
  }
}

/** How a value is encoded, how large it may be, and the pool that it is copied into. `ClientCore` has these fields. */
interface ValueServices {
  readonly values: ValueCodec
  readonly valueBytesMax: number
  readonly copies?: CopyPool
}

/**
 * @param token the token of the fill lease, or 0 if there is no lease
 * @throws CacheError when the value or an option is invalid
 */
export function setMutation(
  { values, valueBytesMax, copies }: ValueServices,
  region: RegionHandle,
  key: string,
  value: unknown,
  options: SetOptions | undefined,
  defaults: WriteDefaults,
  token = 0,
): SetMutation {
  const graceMs = options?.grace === undefined ? 0 : parseGraceMs(options.grace)
  const mutation = new SetMutation(graceMs > 0 || token > 0 ? Opcode.fill : Opcode.set, options, defaults)
  mutation.graceMs = graceMs
  mutation.leaseToken = token
  mutation.isAbsence = value === undefined && token > 0
  mutation.setTtl(options?.ttl === undefined ? defaults.ttlMs : parseTtlMs(options.ttl))
  if (options !== undefined) {
    mutation.keepsExpiry = KEEP_EXPIRY in options
    if (OWN_TTL in options) mutation.ownTtlMs = options[OWN_TTL] as number
    if (READ_POINT in options) mutation.readPoint = options[READ_POINT] as ReadPoint
    mutation.setCondition(options.when)
    const { tags, accessControl } = options
    if (tags !== undefined || accessControl !== undefined) {
      const roles = accessControl === undefined ? [] : [...new Set(checkRoles(accessControl))].map(roleTag)
      mutation.tags = encodeTags(tags === undefined ? [] : tags, roles)
      if (mutation.tags !== undefined) mutation.flags |= Flag.tags
    }
  }
  // The codec skips the schema for `undefined`, because loads store it to mean "not found". An ordinary `set` of
  // `undefined` must match the schema, so it is checked here.
  if (value === undefined && token === 0) region.format?.check(value)
  values.encodeFor(region, key, mutation.isAbsence ? ABSENCE : value, options?.encryption)
  mutation.setValue(values, valueBytesMax, copies)
  return mutation
}

/** Builds the FILL that ends a load which found nothing. @param token the token of the fill lease */
export function notFoundMutation(
  token: number,
  tags: Uint8Array | undefined,
  options: WriteOptions,
  defaults: WriteDefaults,
): SetMutation {
  const mutation = new SetMutation(Opcode.fill, options, defaults)
  mutation.leaseToken = token
  mutation.codec = Codec.none
  mutation.value = new Uint8Array(0)
  mutation.tags = tags
  if (tags !== undefined) mutation.flags |= Flag.tags
  return mutation
}

/** Returns the length of the value that was just encoded. @throws CacheError VALUE_TOO_LARGE */
export function checkSize(valueCodec: ValueCodec, valueBytesMax: number): number {
  const length = valueCodec.end - valueCodec.start
  if (length <= valueBytesMax) return length
  throw new CacheError(
    'VALUE_TOO_LARGE',
    `the value takes ${length} bytes; the cluster accepts at most ${valueBytesMax}: split it`,
  )
}

/** Returns the names of the roles. @throws CacheError INVALID_ARGUMENT */
export function checkRoles(accessControl: AccessControl): readonly string[] {
  const roles: unknown = (accessControl as Partial<AccessControl> | null)?.roles
  const isValid =
    Array.isArray(roles) &&
    roles.length > 0 &&
    roles.length <= ENTRY_ROLES_MAX &&
    roles.every((role) => typeof role === 'string' && role !== '' && Buffer.byteLength(role) < TAG_BYTES_MAX)
  if (!isValid)
    throw invalidArgument(`accessControl is { roles: [...] } with 1 to ${ENTRY_ROLES_MAX} names of roles`)
  refuseUnknown(accessControl, ['roles'], 'accessControl')
  return accessControl.roles
}
