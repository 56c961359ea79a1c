/** One write, ready to be encoded, and encoded again for each retry. */

import { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { roleTag } from '../../kernel/role-tags.ts'
import {
  Codec,
  ConditionCode,
  Flag,
  hasInlineValue,
  OF_VALUE,
  Opcode,
  TAG_BYTES_MAX,
  TAGS_MAX,
  VALUES_VERSION,
  writeOperationId,
  writeOperationStart,
  writeTarget,
} from '../../wire/operations.ts'
import type { ValueCodec } from '../codecs/value-codec.ts'
import type { CopyPool, PooledCopy } from '../connection/copy-pool.ts'
import type { AccessControl } from '../operations/entry.ts'
import {
  type CountOptions,
  checkCounterStep,
  type DeleteOptions,
  durabilityCode,
  parseGraceMs,
  parseTtlMs,
  type SetOptions,
  type WriteOptions,
} from '../options/client-options.ts'
import type { Link } from './pending.ts'
import type { RegionHandle, Target } from './target.ts'

export type WriteOpcode =
  | typeof Opcode.set
  | typeof Opcode.fill
  | typeof Opcode.rewrite
  | typeof Opcode.delete
  | typeof Opcode.expire
  | typeof Opcode.touch
  | typeof Opcode.increment
  | typeof Opcode.getAndDelete
  | typeof Opcode.getAndTouch
  | typeof Opcode.count
  | typeof Opcode.rateLimit

/** In bytes. Larger values are uploaded on the bulk stream, so that a frame can hold several operations. */
const INLINE_SET_BYTES_MAX = 32 * 1024

/** Roles that one entry can be reserved for. */
const ENTRY_ROLES_MAX = 16

/** Defaults of the client or region for writes without options of their own. */
export interface WriteDefaults {
  readonly ttlMs: number
  readonly durability: number
}

/** The fields of RATE_LIMIT. */
export interface LimitedCall {
  readonly algorithm: number
  readonly limit: number
  readonly windowMs: number
  readonly cost: number
  readonly blockMs: number
}

export class Mutation {
  readonly opcode: WriteOpcode
  flags = 0
  /** −1: none given. */
  ttlMs = -1
  conditionEpoch = 0
  conditionSequence = 0
  /** Tag count and tags, encoded. */
  tags: Uint8Array | undefined
  /** Whether there are roles among the tags. */
  isReserved = false
  codec = 0
  /** A private copy, kept until the write has finished. */
  value: Uint8Array | undefined
  /** The pooled buffer that holds a large `value`; released when the write has finished. */
  copy: PooledCopy | undefined
  /** Fill: how long the entry stays available as a stale one. */
  graceMs = 0
  /** Fill: the lease to load the entry; 0: none. */
  token = 0
  by = 0
  initial = 0
  /** Count: a step down ends here. */
  floor: number = Number.NEGATIVE_INFINITY
  /** Count: whether the time to live begins again. */
  restarts = false
  limited: LimitedCall | undefined

  constructor(opcode: WriteOpcode, options: WriteOptions | undefined, defaults: WriteDefaults) {
    this.opcode = opcode
    const durability =
      options?.durability === undefined ? defaults.durability : durabilityCode(options.durability)
    this.flags = durability << 2
  }

  setTtl(ttlMs: number): void {
    if (ttlMs < 0) return
    this.ttlMs = ttlMs
    this.flags |= Flag.ttl
  }

  /** Copies the value that was just encoded. @throws CacheError VALUE_TOO_LARGE */
  setValue(values: ValueCodec, valueBytesMax: number, copies: CopyPool | undefined): void {
    const length = checkSize(values, valueBytesMax)
    const encoded =
      values.start === 0 && values.end === values.bytes.length
        ? values.bytes
        : values.bytes.subarray(values.start, values.end)
    if (length > INLINE_SET_BYTES_MAX && copies !== undefined) {
      this.copy = copies.copy(encoded)
      this.value = this.copy.bytes
    } else {
      this.value = Buffer.allocUnsafe(length)
      this.value.set(encoded)
    }
    this.codec = values.codec
  }

  setMode(mode: DeleteOptions['mode']): void {
    if (mode !== undefined && mode !== 'delete' && mode !== 'stale')
      throw new CacheError('INVALID_ARGUMENT', `mode is ${String(mode)}; give 'delete' or 'stale'`)
    if (mode === 'stale') this.flags |= Flag.stale
  }

  setCondition(when: SetOptions['when']): void {
    if (when === undefined) return
    if (typeof when === 'object' && when !== null) {
      const isOfValue = 'valueVersion' in when && when.valueVersion !== undefined
      const version: unknown = isOfValue ? when.valueVersion : (when as { version?: unknown }).version
      if (!isVersion(version)) {
        const name = isOfValue ? 'valueVersion' : 'version'
        throw new CacheError('INVALID_ARGUMENT', `when.${name} must be a version that a call returned`)
      }
      this.conditionEpoch = version.partitionEpoch + (isOfValue ? OF_VALUE : 0)
      this.conditionSequence = version.sequence
      this.flags |= ConditionCode.version << 4
    } else if (when === 'absent' || when === 'present') {
      this.flags |= ConditionCode[when] << 4
    } else {
      throw new CacheError(
        'INVALID_ARGUMENT',
        "when must be 'absent', 'present', { version } or { valueVersion }",
      )
    }
  }
}

/**
 * @param copies the pool that large values are copied into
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
): Mutation {
  const graceMs = options?.grace === undefined ? 0 : parseGraceMs(options.grace)
  const mutation = new Mutation(graceMs > 0 || token > 0 ? Opcode.fill : Opcode.set, options, defaults)
  mutation.graceMs = graceMs
  mutation.token = token
  mutation.setTtl(options?.ttl === undefined ? defaults.ttlMs : parseTtlMs(options.ttl))
  if (options !== undefined) {
    mutation.setCondition(options.when)
    const { tags, accessControl } = options
    if (tags !== undefined || accessControl !== undefined) {
      const roles = accessControl === undefined ? [] : rolesOf(accessControl)
      mutation.isReserved = roles.length > 0
      mutation.tags = encodeTags(tags === undefined ? [] : tags, roles)
      if (mutation.tags !== undefined) mutation.flags |= Flag.tags
    }
  }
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
): Mutation {
  const mutation = new Mutation(Opcode.fill, options, defaults)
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

/** Fills in a COUNT. @param ttlMs the default. @throws CacheError INVALID_ARGUMENT */
export function fillCount(
  mutation: Mutation,
  by: number,
  options: CountOptions | undefined,
  ttlMs: number,
): void {
  const { initial = 0, min, when, restartTtl, ttl } = options ?? {}
  mutation.by = checkCounterStep(by)
  mutation.initial = checkCounterStep(initial)
  if (min !== undefined) mutation.floor = checkCounterStep(min)
  if (when !== undefined && when !== 'present')
    throw new CacheError('INVALID_ARGUMENT', "when must be 'present': count() creates what is absent")
  mutation.setCondition(when)
  mutation.restarts = restartTtl === true
  mutation.setTtl(ttl === undefined ? ttlMs : parseTtlMs(ttl))
}

/**
 * The epoch of a condition for the node. Nodes of earlier releases report the version of an entry as that of its value, and
 * compare that.
 */
export function epochFor(conditionEpoch: number, { protocolVersion }: Link): number {
  return conditionEpoch >= OF_VALUE && protocolVersion < VALUES_VERSION
    ? conditionEpoch - OF_VALUE
    : conditionEpoch
}

/**
 * Writes the operation. `uploadId` ≥ 0 names the upload that holds the value. `session` is given when the id belongs to
 * another session.
 */
export function writeMutation(
  w: ByteWriter,
  mutation: Mutation,
  timeoutMs: number,
  target: Target,
  counter: number,
  session: string | undefined,
  uploadId: number,
  link: Link,
): void {
  const { opcode } = mutation
  const flags = session === undefined ? mutation.flags : mutation.flags | Flag.session
  const isFill = opcode === Opcode.fill
  const isSet = hasInlineValue(opcode)
  writeOperationStart(w, uploadId < 0 ? opcode : uploadedForm(opcode), flags, timeoutMs)
  writeTarget(w, target.regionId, target.partitionEpoch, target.key, 0, target.keyEnd)
  writeOperationId(w, counter, session)
  if (flags & Flag.ttl) w.varint(mutation.ttlMs)
  if (isSet || opcode === Opcode.delete || opcode === Opcode.getAndDelete || opcode === Opcode.getAndTouch) {
    if ((flags & Flag.condition) >> 4 === ConditionCode.version) {
      w.varint(epochFor(mutation.conditionEpoch, link))
      w.varint(mutation.conditionSequence)
    }
  }
  if (isSet) {
    if (mutation.tags !== undefined) w.raw(mutation.tags)
    if (isFill) {
      w.varint(mutation.graceMs)
      w.varint(mutation.token)
    }
    w.uint8(mutation.codec)
    if (uploadId < 0) w.blob(mutation.value as Uint8Array)
    else w.uint32(uploadId)
  } else if (opcode === Opcode.increment || opcode === Opcode.count) {
    w.float64(mutation.by)
    w.float64(mutation.initial)
    if (opcode === Opcode.increment) return
    w.float64(mutation.floor)
    w.uint8(mutation.restarts ? 1 : 0)
  } else if (mutation.limited !== undefined) {
    const { algorithm, limit, windowMs, cost, blockMs } = mutation.limited
    w.uint8(algorithm)
    for (const part of [limit, windowMs, cost, blockMs]) w.varint(part)
  }
}

function uploadedForm(opcode: WriteOpcode): Opcode {
  if (opcode === Opcode.rewrite) return Opcode.rewriteUploaded
  return opcode === Opcode.fill ? Opcode.fillUploaded : Opcode.setUploaded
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
    throw new CacheError(
      'INVALID_ARGUMENT',
      `accessControl is { roles: [...] } with 1 to ${ENTRY_ROLES_MAX} names of roles`,
    )
  return [...new Set(roles as readonly string[])].map(roleTag)
}

/**
 * Returns undefined for an empty list.
 * @param roles what the entry is reserved for; they count as tags
 */
export function encodeTags(
  given: string | readonly string[],
  roles: readonly Uint8Array[] = [],
): Uint8Array | undefined {
  const tags = listOfTags(given)
  if (tags.length + roles.length === 0) return undefined
  const unique = new Set(tags)
  if (unique.size + roles.length > TAGS_MAX)
    throw new CacheError(
      'INVALID_ARGUMENT',
      `${unique.size + roles.length} tags; at most ${TAGS_MAX} are allowed`,
    )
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
export function listOfTags(given: string | readonly string[]): readonly string[] {
  if (typeof given === 'string') return [given]
  if (Array.isArray(given)) return given
  throw new CacheError('INVALID_ARGUMENT', 'tags must be a string or an array of strings')
}

/** @throws CacheError INVALID_ARGUMENT */
export function checkTag(tag: unknown): void {
  const bytes = typeof tag === 'string' ? Buffer.byteLength(tag) : 0
  if (bytes === 0 || bytes > TAG_BYTES_MAX)
    throw new CacheError('INVALID_ARGUMENT', `a tag must be a string of 1 to ${TAG_BYTES_MAX} bytes`)
}

function isVersion(version: unknown): version is { partitionEpoch: number; sequence: number } {
  if (typeof version !== 'object' || version === null) return false
  const { partitionEpoch, sequence } = version as { partitionEpoch?: unknown; sequence?: unknown }
  return isCount(partitionEpoch) && isCount(sequence)
}

function isCount(value: unknown): boolean {
  return Number.isSafeInteger(value) && (value as number) >= 0
}
