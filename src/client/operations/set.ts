/** SET, FILL and REWRITE: the writes that store a value. */

import { ByteReader, type ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { warnOfUnknown } from '../../kernel/option-checks.ts'
import { roleTag } from '../../kernel/role-tags.ts'
import { Codec, Flag, Opcode, TAG_BYTES_MAX } from '../../wire/operations.ts'
import { readRoleList, readTagList, Status } from '../../wire/results.ts'
import type { CallServices } from '../calls/call.ts'
import { encodeTags, Mutation, type WriteDefaults, type WriteOutcome } from '../calls/mutation.ts'
import { LOADING_VERSION, NOT_FOUND_VERSION, SECURITY_VERSION } from '../calls/protocol-version.ts'
import { expectStatus } from '../calls/read-call.ts'
import { readCurrent } from '../calls/shown-entry.ts'
import type { RegionHandle } from '../calls/target.ts'
import type { ValueCodec } from '../codecs/value-codec.ts'
import { type CopyPool, POOLED_FROM_BYTES } from '../connection/copy-pool.ts'
import { parseGraceMs, parseTtlMs, type SetOptions, type WriteOptions } from '../options/client-options.ts'
import type { StoredEntry } from '../order/pending-writes.ts'
import { type AccessControl, readVersion } from './entry.ts'

/** In bytes. Larger values are uploaded on the bulk stream, so that a frame can hold several operations. */
export const INLINE_SET_BYTES_MAX: number = 32 * 1024

/** An internal option of `set`: the entry keeps its expiry. Give the time that is left as `ttl`, for nodes of earlier releases. */
export const KEEP_EXPIRY: unique symbol = Symbol('keep expiry')

/** Roles that one entry can be reserved for. */
const ENTRY_ROLES_MAX = 16

export class SetMutation extends Mutation {
  /** Tag count and tags, encoded. */
  tags: Uint8Array | undefined
  /** Whether there are roles among the tags. */
  isReserved = false
  codec = 0
  /** A private copy, kept until the write has finished. */
  value: Uint8Array | undefined
  /** FILL: how long the entry stays available as a stale one. */
  graceMs = 0
  /** FILL: the lease to load the entry; 0: none. */
  token = 0

  override get version(): number {
    if (this.codec === Codec.none) return NOT_FOUND_VERSION
    if (this.isReserved) return SECURITY_VERSION
    // Any version above 1 makes the write wait until the version of the node is known.
    return this.keepsExpiry ? LOADING_VERSION : super.version
  }

  override get valueBytes(): number {
    return this.value?.length ?? 0
  }

  override get isLoad(): boolean {
    return this.token > 0
  }

  override get isDroppable(): boolean {
    return (this.opcode === Opcode.set || this.opcode === Opcode.fill) && (this.flags & Flag.condition) === 0
  }

  override drop(replaced?: Version): void {
    this.opcode = Opcode.delete
    this.flags &= Flag.durability
    this.isInline = true
    if (replaced !== undefined) this.setCondition({ valueVersion: replaced })
  }

  override entriesOf(region: RegionHandle, key: string): StoredEntry[] {
    if (this.opcode === Opcode.rewrite || this.opcode === Opcode.storeDeletion) return []
    if (this.tags === undefined) return [{ region, key, tags: [] }]
    const r = new ByteReader(this.tags)
    const count = r.varint()
    return [{ region, key, tags: readTagList(r, count - readRoleList(r, count).length) }]
  }

  /** Copies the value that was just encoded. The copy ends with the next call. @throws CacheError VALUE_TOO_LARGE */
  setValue(values: ValueCodec, valueBytesMax: number, copies: CopyPool | undefined): void {
    const length = checkSize(values, valueBytesMax)
    const encoded =
      values.start === 0 && values.end === values.bytes.length
        ? values.bytes
        : values.bytes.subarray(values.start, values.end)
    this.copy = length >= POOLED_FROM_BYTES ? copies?.copy(encoded) : undefined
    this.isInline = length <= INLINE_SET_BYTES_MAX
    this.value = this.copy?.bytes ?? Buffer.allocUnsafe(length)
    if (this.copy === undefined) this.value.set(encoded)
    this.codec = values.codec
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
      // It was dropped. No entry has this version, just as none has the version of a value that was invalidated.
      super.readResult(status, r, services, region, key)
      return { partitionEpoch: 0, sequence: 0 }
    }
    // The lease had ended, so the loaded value was not stored.
    if (status === Status.absent && this.token > 0) return false
    const isConditional = (this.flags & Flag.condition) !== 0
    if (status === Status.conditionFailed && isConditional) return readCurrent(r, services, region, key)
    expectStatus(status, Status.ok)
    const version = readVersion(r, services.router.topology.clusterId)
    return isConditional ? { ok: true, version } : version
  }

  protected override get uploadedOpcode(): Opcode {
    if (this.opcode === Opcode.rewrite) return Opcode.rewriteUploaded
    return this.opcode === Opcode.fill ? Opcode.fillUploaded : Opcode.setUploaded
  }

  protected override writeFields(w: ByteWriter, uploadId: number): void {
    if (this.opcode === Opcode.delete) return
    if (this.tags !== undefined) w.raw(this.tags)
    if (this.opcode === Opcode.fill) {
      w.varint(this.graceMs)
      w.varint(this.token)
    }
    w.uint8(this.codec)
    if (uploadId < 0) w.blob(this.value as Uint8Array)
    else w.uint32(uploadId)
  }
}

/**
 * @param copies the pool that the value is copied into
 * @param token the lease to load the entry; 0: none
 * @throws CacheError when the value or an option is invalid
 */
export function setMutation(
  values: ValueCodec,
  region: RegionHandle,
  key: string,
  value: unknown,
  options: SetOptions | undefined,
  defaults: WriteDefaults,
  valueBytesMax: number,
  copies?: CopyPool,
  token = 0,
): SetMutation {
  const graceMs = options?.grace === undefined ? 0 : parseGraceMs(options.grace)
  const mutation = new SetMutation(graceMs > 0 || token > 0 ? Opcode.fill : Opcode.set, options, defaults)
  mutation.graceMs = graceMs
  mutation.token = token
  mutation.setTtl(options?.ttl === undefined ? defaults.ttlMs : parseTtlMs(options.ttl))
  if (options !== undefined) {
    mutation.keepsExpiry = KEEP_EXPIRY in options
    mutation.setCondition(options.when)
    const { tags, accessControl } = options
    if (tags !== undefined || accessControl !== undefined) {
      const roles = accessControl === undefined ? [] : rolesOf(accessControl)
      mutation.isReserved = roles.length > 0
      mutation.tags = encodeTags(tags === undefined ? [] : tags, roles)
      if (mutation.tags !== undefined) mutation.flags |= Flag.tags
    }
  }
  // Only a load may store `undefined` against a schema: it found nothing.
  if (value === undefined && token === 0) region.format?.check(value)
  values.encodeFor(region, key, value, options?.encryption)
  mutation.setValue(values, valueBytesMax, copies)
  return mutation
}

/** The end of a load that found nothing. @param token the lease to load the entry */
export function notFoundMutation(
  token: number,
  tags: Uint8Array | undefined,
  options: WriteOptions,
  defaults: WriteDefaults,
): SetMutation {
  const mutation = new SetMutation(Opcode.fill, options, defaults)
  mutation.token = token
  mutation.codec = Codec.none
  mutation.value = new Uint8Array(0)
  mutation.tags = tags
  if (tags !== undefined) mutation.flags |= Flag.tags
  return mutation
}

/** Returns the length of the value that was just encoded. @throws CacheError VALUE_TOO_LARGE */
export function checkSize(values: ValueCodec, valueBytesMax: number): number {
  const length = values.end - values.start
  if (length <= valueBytesMax) return length
  throw new CacheError(
    'VALUE_TOO_LARGE',
    `the value takes ${length} bytes; the cluster accepts at most ${valueBytesMax}: split it`,
  )
}

/** @throws CacheError INVALID_ARGUMENT */
function rolesOf(given: AccessControl): readonly Uint8Array[] {
  const roles: unknown = (given as Partial<AccessControl> | null)?.roles
  const isValid =
    Array.isArray(roles) &&
    roles.length > 0 &&
    roles.length <= ENTRY_ROLES_MAX &&
    roles.every((role) => typeof role === 'string' && role !== '' && Buffer.byteLength(role) < TAG_BYTES_MAX)
  if (!isValid)
    throw invalidArgument(`accessControl is { roles: [...] } with 1 to ${ENTRY_ROLES_MAX} names of roles`)
  warnOfUnknown(given, ['roles'], 'accessControl')
  return [...new Set(roles as readonly string[])].map(roleTag)
}
