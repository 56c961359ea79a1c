/**
 * Compiles the access rules of the topology record into the permissions of callers (docs/guide/security.md).
 *
 * A rule grants permissions on the keys and channels that it names to callers with one of its roles. Rules never deny.
 * As soon as any rule exists, everything that no rule allows is refused. Callers with the role `admin` may do
 * everything.
 *
 * A pattern is either an exact name or a prefix followed by `*`. Checking a key therefore compares a few bytes for each
 * rule that applies to the caller and the region, and no bytes at all if a rule covers the whole region.
 */

import { CacheError } from '../kernel/errors.ts'
import type { AccessRule, Permission } from '../topology/security-record.ts'
import type { RegionRecord } from '../topology/topology.ts'
import { ADMIN_ROLE, type Identity } from './identity.ts'

/** The bit flag of each permission. */
export const May: Readonly<Record<Permission, number>> = {
  read: 1,
  write: 2,
  delete: 4,
  admin: 8,
  monitor: 16,
}
export const PERMISSIONS: readonly Permission[] = ['read', 'write', 'delete', 'admin', 'monitor']

/** A pattern of keys or channels, and the permissions granted on it. */
interface Grant {
  /** The exact name of the key or channel, or its prefix if `isPrefix` is set. */
  readonly bytes: Uint8Array
  readonly isPrefix: boolean
  readonly bits: number
}

/** The permissions of one caller on either the keys or the channels of one region. */
export class Grants {
  /** The permission bits that the caller has on every key or channel of the region. */
  readonly everywhere: number
  /** The permission bits that the caller has on at least one key or channel of the region. */
  readonly somewhere: number
  readonly #some: readonly Grant[]

  constructor(patterns: readonly { readonly pattern: string; readonly bits: number }[]) {
    let everywhere = 0
    let somewhere = 0
    const some = new Map<string, number>()
    for (const { pattern, bits } of patterns) {
      somewhere |= bits
      if (pattern === '*') everywhere |= bits
      else some.set(pattern, (some.get(pattern) ?? 0) | bits)
    }
    this.everywhere = everywhere
    this.somewhere = somewhere
    this.#some = [...some]
      .filter(([, bits]) => (bits & ~everywhere) !== 0)
      .map(([pattern, bits]) => {
        const isPrefix = pattern.endsWith('*')
        return { bytes: Buffer.from(isPrefix ? pattern.slice(0, -1) : pattern), isPrefix, bits }
      })
  }

  /** Returns whether the caller has all permissions in `needs` for the name in `bytes[start..end)`. */
  allow(needs: number, bytes: Uint8Array, start: number, end: number): boolean {
    return this.#allow(needs, bytes, start, end, false)
  }

  /** Returns whether the caller has all permissions in `needs` for every name that starts with `bytes[start..end)`. */
  allowAll(needs: number, bytes: Uint8Array, start: number, end: number): boolean {
    return this.#allow(needs, bytes, start, end, true)
  }

  /**
   * Returns whether the caller has any permission in `needs` for at least one name that starts with
   * `bytes[start..end)`.
   */
  allowSome(needs: number, bytes: Uint8Array, start: number, end: number): boolean {
    if ((this.everywhere & needs) !== 0) return true
    return this.#some.some((grant) => {
      if ((grant.bits & needs) === 0) return false
      const length = Math.min(grant.bytes.length, end - start)
      return (
        (grant.isPrefix || grant.bytes.length >= end - start) && startsWith(bytes, start, grant.bytes, length)
      )
    })
  }

  /**
   * Returns the names and prefixes on which the caller has the permission `need`, or undefined if the permission covers
   * all names.
   */
  where(need: number): readonly Omit<Grant, 'bits'>[] | undefined {
    return (this.everywhere & need) !== 0 ? undefined : this.#some.filter(({ bits }) => (bits & need) !== 0)
  }

  #allow(needs: number, bytes: Uint8Array, start: number, end: number, isPrefix: boolean): boolean {
    let bits = this.everywhere & needs
    if (bits === needs) return true
    if ((this.somewhere & needs) !== needs) return false
    for (const grant of this.#some) {
      if ((grant.bits & needs & ~bits) === 0) continue
      const { length } = grant.bytes
      if (grant.isPrefix ? length > end - start : isPrefix || length !== end - start) continue
      if (!startsWith(bytes, start, grant.bytes, length)) continue
      bits |= grant.bits & needs
      if (bits === needs) return true
    }
    return false
  }
}

function startsWith(bytes: Uint8Array, start: number, wanted: Uint8Array, length: number): boolean {
  for (let i = 0; i < length; i++) if (bytes[start + i] !== wanted[i]) return false
  return true
}

const NOTHING = new Grants([])

/** The kinds of names to which an access rule can apply. */
export type NameKind = 'key' | 'channel'

/** The permissions of all callers with the same roles, under one version of the access rules. */
export class Access {
  /** The bits of the cluster-wide permissions (`admin` and `monitor`) that these callers have. */
  readonly cluster: number
  readonly #rules: readonly AccessRule[]
  readonly #regions: readonly RegionRecord[]
  readonly #keys = new Map<number, Grants>()
  readonly #channels = new Map<number, Grants>()

  constructor(rules: readonly AccessRule[], regions: readonly RegionRecord[], roles: readonly string[]) {
    this.#rules = rules.filter((rule) => rule.roles.some((role) => roles.includes(role)))
    this.#regions = regions
    this.cluster = this.#rules.reduce((bits, rule) => bits | clusterBits(rule), 0)
  }

  /** Returns the permissions on the keys of a region. */
  keys(regionId: number): Grants {
    return this.#keys.get(regionId) ?? this.#compile(regionId, 'key', this.#keys)
  }

  /** Returns the permissions on the channels of a region. */
  channels(regionId: number): Grants {
    return this.#channels.get(regionId) ?? this.#compile(regionId, 'channel', this.#channels)
  }

  #compile(regionId: number, kind: NameKind, known: Map<number, Grants>): Grants {
    const region = this.#regions.find((one) => one.regionId === regionId)
    // The result for an unknown region is not cached, because a caller could fill the map with arbitrary region ids.
    if (region === undefined) return NOTHING
    const rules = this.#rules.filter((rule) => concerns(rule, region.name))
    const grants = new Grants(
      rules.flatMap((rule) => patternsOf(rule, kind).map((pattern) => ({ pattern, bits: bitsOf(rule) }))),
    )
    known.set(regionId, grants)
    return grants
  }
}

/** Looks up the permissions of callers. Callers with the same roles share one `Access` object. */
export class AccessTable {
  /** A counter that increases whenever the access rules change. */
  version = 0
  #rules: readonly AccessRule[] = []
  #regions: readonly RegionRecord[] = []
  readonly #byRoles = new Map<string, Access>()

  get rules(): readonly AccessRule[] {
    return this.#rules
  }

  /** Updates the table with the rules and regions of each new topology. */
  adopt(rules: readonly AccessRule[], regions: readonly RegionRecord[]): void {
    const isSame = rules === this.#rules || JSON.stringify(rules) === JSON.stringify(this.#rules)
    const areSameRegions = regions === this.#regions || namesOfAll(regions) === namesOfAll(this.#regions)
    this.#regions = regions
    if (isSame && areSameRegions) return
    this.#rules = rules
    this.#byRoles.clear()
    // Increase the version if permissions may have changed. A change of the regions alone affects permissions only if
    // there are access rules.
    if (!isSame || rules.length > 0) this.version++
  }

  /** Returns the permissions of a caller, or undefined if the caller may do everything. */
  of({ roles }: Identity): Access | undefined {
    if (this.#rules.length === 0 || roles.includes(ADMIN_ROLE)) return undefined
    const name = JSON.stringify(roles)
    const known = this.#byRoles.get(name)
    if (known !== undefined) return known
    if (this.#byRoles.size >= ROLE_SETS_MAX) this.#byRoles.clear()
    const access = new Access(this.#rules, this.#regions, roles)
    this.#byRoles.set(name, access)
    return access
  }

  /**
   * Builds the error for a caller who lacks a permission in `needs`.
   * @param name the key or channel, or undefined if the request concerns all names of the region
   */
  refusal(
    { roles }: Identity,
    needs: number,
    kind: NameKind,
    regionId: number,
    name: Uint8Array | undefined,
  ): CacheError {
    const region = this.#regions.find((one) => one.regionId === regionId)?.name ?? `number ${regionId}`
    const granting = this.#rules.filter(
      (rule) =>
        (bitsOf(rule) & needs) !== 0 &&
        concerns(rule, region) &&
        patternsOf(rule, kind).some((pattern) =>
          name === undefined ? pattern === '*' : covers(pattern, name),
        ),
    )
    const own = granting.filter((rule) => rule.roles.some((role) => roles.includes(role)))
    const missing = needs & ~own.reduce((bits, rule) => bits | bitsOf(rule), 0)
    const enough = granting.filter((rule) => (bitsOf(rule) & missing) !== 0)
    const names = kind === 'key' ? 'key' : 'channel'
    const what = name === undefined ? `every ${names}` : `this ${names}`
    return refusal(namesOf(missing || needs), `${what} of region ${region}`, roles, enough)
  }

  /** @throws CacheError PERMISSION_DENIED unless the caller has the permission on the cluster */
  requireOnCluster(identity: Identity, permission: Permission, what: string): void {
    const access = this.of(identity)
    if (access === undefined || (access.cluster & May[permission]) !== 0) return
    const enough = this.#rules.filter((rule) => (clusterBits(rule) & May[permission]) !== 0)
    throw refusal(permission, what, identity.roles, enough)
  }
}

/** The maximum number of distinct sets of roles whose `Access` is cached. */
const ROLE_SETS_MAX = 1000
const ROLES_SHOWN = 5

function refusal(
  permission: string,
  what: string,
  roles: readonly string[],
  enough: readonly AccessRule[],
): CacheError {
  const given = [...new Set([ADMIN_ROLE, ...enough.flatMap((rule) => rule.roles)])]
  const wanted = given.slice(0, ROLES_SHOWN).join(', ')
  const had = roles.length === 0 ? 'no role' : `the roles ${roles.slice(0, ROLES_SHOWN).join(', ')}`
  return new CacheError(
    'PERMISSION_DENIED',
    `${permission} on ${what} needs one of the roles ${wanted}; this caller has ${had}`,
  )
}

/** Returns the first rule that grants the role the permission on the key or channel, or undefined if no rule does. */
export function ruleFor(
  rules: readonly AccessRule[],
  { role, permission, kind, region, name }: AccessQuestion,
): AccessRule | undefined {
  const bytes = Buffer.from(name)
  return rules.find((rule) => {
    if (!rule.roles.includes(role)) return false
    if (permission === 'admin' || permission === 'monitor') return (clusterBits(rule) & May[permission]) !== 0
    if ((bitsOf(rule) & May[permission]) === 0 || !concerns(rule, region)) return false
    return patternsOf(rule, kind).some((pattern) => covers(pattern, bytes))
  })
}

export interface AccessQuestion {
  readonly role: string
  readonly permission: Permission
  readonly kind: NameKind
  readonly region: string
  readonly name: string
}

function bitsOf({ permissions }: AccessRule): number {
  return permissions.reduce((bits, permission) => bits | May[permission], 0)
}

/** Returns the bits of the cluster-wide permissions that a rule grants. `admin` implies `monitor`. */
function clusterBits(rule: AccessRule): number {
  const bits = bitsOf(rule) & (May.admin | May.monitor)
  return bits & May.admin ? bits | May.monitor : bits
}

function concerns({ regions }: AccessRule, region: string): boolean {
  return regions.length === 0 || regions.includes(region)
}

function patternsOf(rule: AccessRule, kind: NameKind): readonly string[] {
  if (kind === 'channel') return rule.channels
  return rule.pattern === '' ? [] : [rule.pattern]
}

function covers(pattern: string, name: Uint8Array): boolean {
  return new Grants([{ pattern, bits: May.read }]).allow(May.read, name, 0, name.length)
}

function namesOfAll(regions: readonly RegionRecord[]): string {
  return regions.map(({ regionId, name }) => `${regionId} ${name}`).join('\n')
}

function namesOf(needs: number): string {
  return PERMISSIONS.filter((permission) => (May[permission] & needs) !== 0).join(' and ')
}
