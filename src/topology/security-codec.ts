/** The layouts of the access rules, the revoked credentials and their changes (security-record.ts). */

import { checked, choice, type Layout, list, struct, text, type Variants, varint } from '../wire/layouts.ts'
import { distinct } from './record-codec.ts'
import {
  type AccessRule,
  APPLIED_VERSIONS_MAX,
  CREDENTIAL_ID_BYTES_MAX,
  type Permission,
  REVOKED_MAX,
  type Revocation,
  RULES_MAX,
  type SecurityChange,
  type SecurityRecord,
} from './security-record.ts'

/** The topology record stores a permission by its index in this list, so an index must never be reused. */
const PERMISSIONS: readonly Permission[] = ['read', 'write', 'delete', 'admin', 'monitor']
/** The layout of a rule's list of regions, channels or roles. */
const NAMES = list(text(256), 'names in a rule', 100)

const RULE = struct<AccessRule>({
  pattern: text(1024),
  regions: NAMES,
  channels: NAMES,
  permissions: list(choice(PERMISSIONS, 'permission'), 'permissions', PERMISSIONS.length),
  roles: NAMES,
})
const RULES = list(RULE, 'access rules', RULES_MAX)
export const APPLIED_RULES: Layout<readonly (readonly AccessRule[])[]> = list(
  RULES,
  'versions of rules',
  APPLIED_VERSIONS_MAX,
)
const REVOCATION = struct<Revocation>({ id: text(CREDENTIAL_ID_BYTES_MAX), untilMs: varint })
const keyProblem = (): string => 'the key for callers does not have 64 hexadecimal digits'

const RECORD = struct<Required<Omit<SecurityRecord, 'appliedRules'>>>({
  rules: RULES,
  revoked: distinct(
    list(REVOCATION, 'revoked credentials', REVOKED_MAX),
    'id',
    'a credential is revoked twice',
  ),
  callerKey: checked(text(64), (key) => key === '' || isKey(key), keyProblem),
})

/** The layout of the security record. A missing `callerKey` is encoded as an empty string. */
export const SECURITY: Layout<SecurityRecord> = {
  write: (w, record) => RECORD.write(w, { ...record, callerKey: record.callerKey ?? '' }),
  read(r) {
    const { callerKey, ...others } = RECORD.read(r)
    return callerKey === '' ? others : { ...others, callerKey }
  },
}

export const SECURITY_CHANGES: Variants<SecurityChange, 'kind'> = {
  AccessRulesChanged: [35, { expected: RULES, rules: RULES }],
  CredentialRevoked: [36, { revocation: REVOCATION, nowMs: varint }],
  CredentialRestored: [37, { id: text(CREDENTIAL_ID_BYTES_MAX) }],
  CallerKeyMade: [38, { key: checked(text(64), isKey, keyProblem) }],
  AppliedRulesRecorded: [52, { versions: APPLIED_RULES }],
}

function isKey(key: string): boolean {
  return /^[0-9a-f]{64}$/.test(key)
}
