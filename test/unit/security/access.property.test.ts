/**
 * Compares the compiled access rules with a direct implementation of the documentation, for random rules, callers and
 * operations.
 */

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { ByteReader } from '../../../src/kernel/bytes.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import type { RegionId } from '../../../src/kernel/ids.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { AccessTable } from '../../../src/security/access.ts'
import { NO_AUDIT } from '../../../src/security/audit.ts'
import type { Identity } from '../../../src/security/identity.ts'
import { CallerAccess } from '../../../src/server/caller-access.ts'
import { RequestQueue } from '../../../src/server/request-queue.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import type { AccessRule, Permission } from '../../../src/topology/security-record.ts'
import type { RegionRecord } from '../../../src/topology/topology.ts'
import { readAtomicMember } from '../../../src/wire/atomic.ts'
import { NameKind, Opcode, Operation } from '../../../src/wire/operations.ts'
import { RequestMaker } from '../../support/protocol/valid-requests.ts'
import { sized } from '../../support/runner/test-size.ts'

const REGIONS = ['default', 'sessions'].map((name, regionId) => ({
  name,
  regionId: regionId as RegionId,
})) as unknown as readonly RegionRecord[]
const PATTERNS = ['*', 'k*', 'k1*', 'k1', 'k2', '{tag}*', '{tag}0', 'x*', '']
const PERMISSIONS: readonly Permission[] = ['read', 'write', 'delete', 'admin', 'monitor']
const ROLES = ['web', 'worker', 'admin']

const rule: fc.Arbitrary<AccessRule> = fc.record({
  pattern: fc.constantFrom(...PATTERNS),
  regions: fc.subarray(['default', 'sessions', 'gone']),
  channels: fc.subarray(['*', 'k*', 'k1']),
  permissions: fc.subarray([...PERMISSIONS], { minLength: 1 }),
  roles: fc.subarray(ROLES.slice(0, 2), { minLength: 1 }),
})

describe('an operation', () => {
  it('is allowed exactly when a reference implementation of the access rules allows it', async () => {
    const seen = { allowed: 0, refused: 0 }
    await fc.assert(
      fc.property(fc.array(rule, { maxLength: 5 }), fc.subarray(ROLES), fc.nat(), (rules, roles, seed) => {
        const requests = new RequestMaker(new SeededRandom(seed), { keys: 12, partitions: 4, regions: 2 })
        const queue = new RequestQueue(100)
        const access = accessOf(rules, roles)
        for (let i = 0; i < 5; i++) {
          queue.push(requests.request())
          queue.nextFrame()
          const body = queue.body as Uint8Array
          while (queue.hasNext) {
            if (!queue.nextOperation()) continue
            const wanted =
              roles.includes('admin') ||
              rules.length === 0 ||
              isAllowedByReference(rules, roles, queue.op, body)
            expect([isAllowed(access, queue.op, body), queue.op.opcode]).toEqual([wanted, queue.op.opcode])
            seen[wanted ? 'allowed' : 'refused']++
          }
          queue.finish()
        }
      }),
      { numRuns: sized(300, 5000) },
    )
    expect(seen.allowed).toBeGreaterThan(1000)
    expect(seen.refused).toBeGreaterThan(1000)
  })
})

function accessOf(rules: readonly AccessRule[], roles: readonly string[]): CallerAccess {
  const table = new AccessTable()
  table.adopt(rules, REGIONS)
  const identity: Identity = { name: 'caller', roles, proof: 'token' }
  return new CallerAccess({
    clock: new VirtualTime(),
    audit: NO_AUDIT,
    address: '',
    requiresAuthentication: true,
    identity: () => identity,
    table: () => table,
    onPermissionsChanged: () => {},
  })
}

function isAllowed(access: CallerAccess, op: Operation, body: Uint8Array): boolean {
  try {
    access.check(op, body)
    return true
  } catch (error) {
    expect(error).toBeInstanceOf(CacheError)
    expect((error as CacheError).code).toBe('PERMISSION_DENIED')
    return false
  }
}

/** The reference implementation. Returns whether the operation is allowed, by evaluating the rules one by one. */
function isAllowedByReference(
  rules: readonly AccessRule[],
  roles: readonly string[],
  op: Operation,
  body: Uint8Array,
): boolean {
  const region = REGIONS[op.regionId]?.name as string
  const text = (start: number, end: number): string => Buffer.from(body.subarray(start, end)).toString()
  const mine = rules.filter((one) => one.roles.some((role) => roles.includes(role)))
  const here = mine.filter(({ regions }) => regions.length === 0 || regions.includes(region))
  const key = text(op.keyStart, op.keyEnd)
  const covers = (pattern: string, name: string): boolean =>
    pattern.endsWith('*') ? name.startsWith(pattern.slice(0, -1)) : pattern !== '' && pattern === name
  const onKey = (...needed: Permission[]): boolean =>
    needed.every((permission) =>
      here.some((one) => one.permissions.includes(permission) && covers(one.pattern, key)),
    )
  const onAll = (permission: Permission, prefix: string): boolean =>
    here.some(
      (one) =>
        one.permissions.includes(permission) &&
        one.pattern.endsWith('*') &&
        prefix.startsWith(one.pattern.slice(0, -1)),
    )
  const onSome = (permission: Permission): boolean =>
    here.some((one) => one.permissions.includes(permission) && one.pattern !== '')
  const onChannel = (permission: Permission): boolean =>
    here.some(
      (one) =>
        one.permissions.includes(permission) &&
        (op.opcode === Opcode.subscribe && op.mode === NameKind.pattern
          ? one.channels.length > 0
          : one.channels.some((pattern) => covers(pattern, key))),
    )
  const conditional = op.condition === 0 ? [] : (['read'] as const)
  switch (op.opcode) {
    case Opcode.get:
    case Opcode.getEntry:
    case Opcode.has:
    case Opcode.ttl:
      return onKey('read')
    case Opcode.set:
    case Opcode.setUploaded:
    case Opcode.fill:
    case Opcode.fillUploaded:
    case Opcode.store:
    case Opcode.storeUploaded:
    case Opcode.amend:
    case Opcode.amendUploaded:
      return onKey('write', ...conditional)
    case Opcode.expire:
    case Opcode.touch:
    case Opcode.lease:
    case Opcode.lock:
    case Opcode.unlock:
    case Opcode.extendLock:
      return onKey('write')
    case Opcode.fetch:
    case Opcode.turn:
    case Opcode.rewrite:
    case Opcode.rewriteUploaded:
    case Opcode.increment:
    case Opcode.count:
    case Opcode.rateLimit:
    case Opcode.getAndTouch:
    case Opcode.settle:
    case Opcode.settleRow:
      return onKey('read', 'write')
    case Opcode.delete:
    case Opcode.storeDeletion:
      return onKey('delete', ...conditional)
    case Opcode.getAndDelete:
      return onKey('read', 'delete')
    case Opcode.scan:
    case Opcode.locks:
    case Opcode.findPattern:
    case Opcode.pending:
    case Opcode.findPending:
      return onSome('read')
    case Opcode.watch:
      return op.mode === NameKind.pattern ? onSome('read') : onKey('read')
    case Opcode.stamps:
      return onSome('write')
    case Opcode.invalidateTags:
      return onSome('delete')
    case Opcode.clear:
    case Opcode.findPrefix:
      return onAll('delete', text(op.patternStart, op.patternEnd))
    case Opcode.invalidate:
    case Opcode.announce:
    case Opcode.invalidateAnnounced:
      return onAll('delete', '')
    case Opcode.import:
    case Opcode.importUploaded:
    case Opcode.importTags:
    case Opcode.announcements:
      return onAll('write', '') && onAll('delete', '')
    case Opcode.feed:
      return onAll('read', '') && onAll('write', '') && onAll('delete', '')
    case Opcode.copy:
      return onAll('read', '') && onAll('write', '')
    case Opcode.publish:
      return onChannel('write')
    case Opcode.subscribe:
      return onChannel('read')
    case Opcode.stats:
    case Opcode.siteStatus:
      return (
        onAll('read', '') ||
        mine.some(({ permissions }) => permissions.includes('monitor') || permissions.includes('admin'))
      )
    case Opcode.atomic: {
      const reader = new ByteReader(body, op.valueStart, op.valueEnd)
      const member = new Operation()
      for (let left = op.count; left > 0; left--) {
        readAtomicMember(reader, member)
        if (!isAllowedByReference(rules, roles, member, body)) return false
      }
      return true
    }
    default:
      return true
  }
}
