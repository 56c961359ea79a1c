/** Decodes the metadata and versions in a node's results, and builds the `Entry` that `getEntry` returns. */

import type { ByteReader } from '../../kernel/bytes.ts'
import type { Version } from '../../kernel/ids.ts'
import { type EntryMeta, OLDER_VALUE, readEntryMeta, readRoleList, readTagList } from '../../wire/results.ts'
import { newVersion } from './version-origin.ts'

/** Who may use an entry. */
export interface AccessControl {
  /** 1 to 16 roles. Callers without any of them do not find the entry, and can't replace or delete it. */
  readonly roles: readonly string[]
}

/** A value with its metadata. Times are milliseconds since the Unix epoch, by the node's clock. */
export interface Entry<V> {
  readonly value: V
  readonly version: Version
  /**
   * The version that the entry had when its value was written. Unlike `version`, it stays the same when only the time
   * to live changes, so that `when: { valueVersion }` survives a `touch`.
   */
  readonly valueVersion: Version
  readonly createdAt: number
  /** When the entry expires, or undefined if it does not. */
  readonly expiresAt: number | undefined
  /**
   * The milliseconds until `expiresAt` by this process's clock: at least 1, or 0 for a stale entry. Undefined if the entry
   * does not expire.
   */
  readonly ttlRemaining: number | undefined
  readonly tags: readonly string[]
  /** The roles that the entry is reserved for. It is missing if the entry is not reserved. */
  readonly accessControl?: AccessControl
  /** Whether the entry has expired and is in its grace period. Stale entries are returned only with `allowStale`. */
  readonly stale: boolean
}

/** The metadata that precedes the value in a node's result. */
export interface EntryHead {
  readonly meta: EntryMeta
  readonly tags: readonly string[]
  readonly roles: readonly string[]
  /** The version of the value, or undefined if it equals the version of the entry. */
  readonly valueVersion: Version | undefined
  /** The cluster that answered. */
  readonly clusterId: string
}

/**
 * Reads the metadata. Its tag count includes the roles, and has an offset added if a separate value version follows.
 */
export function readEntryHead(r: ByteReader, clusterId: string): EntryHead {
  const meta = readEntryMeta(r)
  const flaggedTagCount = r.varint()
  const hasValueVersion = flaggedTagCount >= OLDER_VALUE
  const tagCount = hasValueVersion ? flaggedTagCount - OLDER_VALUE : flaggedTagCount
  const roles = readRoleList(r, tagCount)
  const tags = readTagList(r, tagCount - roles.length)
  return {
    meta,
    tags,
    roles,
    valueVersion: hasValueVersion ? readVersion(r, clusterId) : undefined,
    clusterId,
  }
}

export function readVersion(r: ByteReader, clusterId: string): Version {
  return newVersion(r.varint(), r.varint(), clusterId)
}

export function makeEntry<V>(head: EntryHead, value: V, wallMs: number): Entry<V> {
  const { meta, tags, roles, valueVersion } = head
  const version = newVersion(meta.partitionEpoch, meta.sequence, head.clusterId)
  // A node keeps a stale entry for its grace period. To callers it expires when it becomes stale.
  const freshUntilMs = meta.staleAtMs === 0 ? meta.expiresAtMs : meta.staleAtMs
  const hasExpiry = freshUntilMs !== 0
  const stale = meta.staleAtMs !== 0 && meta.staleAtMs <= wallMs
  return {
    value,
    version,
    valueVersion: valueVersion ?? version,
    createdAt: meta.createdAtMs,
    expiresAt: hasExpiry ? freshUntilMs : undefined,
    ttlRemaining: hasExpiry ? Math.max(stale ? 0 : 1, freshUntilMs - wallMs) : undefined,
    tags,
    ...(roles.length === 0 ? {} : { accessControl: { roles } }),
    stale,
  }
}
