/** Encodes the rules of access, the revoked credentials and their changes (security-record.ts). */

import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { check, readChoice, readList } from './record-codec.ts'
import {
  type AccessRule,
  CREDENTIAL_ID_BYTES_MAX,
  type Permission,
  REVOKED_MAX,
  type Revocation,
  RULES_MAX,
  type SecurityChange,
  type SecurityRecord,
} from './security-record.ts'

/** Numbers in the record; never reused. */
const PERMISSIONS: readonly Permission[] = ['read', 'write', 'delete', 'admin', 'monitor']
/** Of regions, channels or roles in one rule. */
const NAMES_MAX = 100
const NAME_BYTES_MAX = 256
const PATTERN_BYTES_MAX = 1024
const CALLER_KEY_DIGITS = 64

export function writeSecurity(w: ByteWriter, { rules, revoked, callerKey = '' }: SecurityRecord): void {
  writeRules(w, rules)
  w.varint(revoked.length)
  for (const revocation of revoked) writeRevocation(w, revocation)
  w.text(callerKey)
}

/** @throws CacheError PROTOCOL_ERROR if these are not consistent rules and revocations */
export function readSecurity(r: ByteReader): SecurityRecord {
  const rules = readRules(r)
  const revoked = readList(r, REVOKED_MAX, 'revoked credentials', readRevocation)
  check(new Set(revoked.map(({ id }) => id)).size === revoked.length, 'a credential is revoked twice')
  const callerKey = r.text(CALLER_KEY_DIGITS)
  return { rules, revoked, ...(callerKey === '' ? {} : { callerKey: checkKey(callerKey) }) }
}

export function writeSecurityChange(w: ByteWriter, change: SecurityChange): void {
  switch (change.kind) {
    case 'AccessRulesChanged':
      writeRules(w, change.expected)
      writeRules(w, change.rules)
      return
    case 'CredentialRevoked':
      writeRevocation(w, change.revocation)
      w.varint(change.nowMs)
      return
    case 'CredentialRestored':
      w.text(change.id)
      return
    case 'CallerKeyMade':
      w.text(change.key)
  }
}

export function readSecurityChange(r: ByteReader, kind: SecurityChange['kind']): SecurityChange {
  switch (kind) {
    case 'AccessRulesChanged':
      return { kind, expected: readRules(r), rules: readRules(r) }
    case 'CredentialRevoked':
      return { kind, revocation: readRevocation(r), nowMs: r.varint() }
    case 'CredentialRestored':
      return { kind, id: r.text(CREDENTIAL_ID_BYTES_MAX) }
    case 'CallerKeyMade':
      return { kind, key: checkKey(r.text(CALLER_KEY_DIGITS)) }
  }
}

function checkKey(key: string): string {
  check(/^[0-9a-f]{64}$/.test(key), 'the caller key is not 64 hexadecimal digits')
  return key
}

function writeRules(w: ByteWriter, rules: readonly AccessRule[]): void {
  w.varint(rules.length)
  for (const { pattern, regions, channels, permissions, roles } of rules) {
    w.text(pattern)
    writeNames(w, regions)
    writeNames(w, channels)
    w.varint(permissions.length)
    for (const permission of permissions) w.uint8(PERMISSIONS.indexOf(permission))
    writeNames(w, roles)
  }
}

function readRules(r: ByteReader): AccessRule[] {
  return readList(r, RULES_MAX, 'rules of access', readRule)
}

function readRule(r: ByteReader): AccessRule {
  return {
    pattern: r.text(PATTERN_BYTES_MAX),
    regions: readNames(r),
    channels: readNames(r),
    permissions: readList(r, PERMISSIONS.length, 'permissions', (one) => readChoice(one, PERMISSIONS)),
    roles: readNames(r),
  }
}

function writeRevocation(w: ByteWriter, { id, untilMs }: Revocation): void {
  w.text(id)
  w.varint(untilMs)
}

function readRevocation(r: ByteReader): Revocation {
  return { id: r.text(CREDENTIAL_ID_BYTES_MAX), untilMs: r.varint() }
}

function writeNames(w: ByteWriter, names: readonly string[]): void {
  w.varint(names.length)
  for (const name of names) w.text(name)
}

function readNames(r: ByteReader): string[] {
  return readList(r, NAMES_MAX, 'names in a rule', (one) => one.text(NAME_BYTES_MAX))
}
