/**
 * Decides what the caller of one stream may do at the moment. It follows changes of the rules and of the caller's
 * credentials, so operations that wait, watches and subscriptions obey them, too.
 *
 * A caller without limits costs two comparisons per operation.
 */

import { ByteReader } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError, invalidArgument } from '../kernel/errors.ts'
import { type RoleTags, roleTag } from '../kernel/role-tags.ts'
import { type Access, type AccessTable, type Grants, May, type NameKind } from '../security/access.ts'
import type { Audit } from '../security/audit.ts'
import { ADMIN_ROLE, type Identity } from '../security/identity.ts'
import { readAtomicMember } from '../wire/atomic.ts'
import { type OperationSpec, specOf } from '../wire/operation-specs.ts'
import { Codec, ConditionCode, NameKind as Name, Opcode, Operation } from '../wire/operations.ts'

export interface CallerAccessPorts {
  readonly clock: Clock
  readonly audit: Audit
  readonly address: string
  /** Whether callers have to prove who they are. */
  readonly requiresAuthentication: boolean
  identity(): Identity
  /** Undefined until a topology is committed. */
  table(): AccessTable | undefined
  /** Called when the caller's permissions have changed. */
  changed(): void
}

/** The shortest interval between two audit entries for the refusals of one stream. */
const AUDIT_INTERVAL_MS = 10_000

export class CallerAccess {
  readonly #ports: CallerAccessPorts
  readonly #member = new Operation()
  #identity: Identity | undefined
  #table: AccessTable | undefined
  #version = -1
  #access: Access | undefined
  #roles: RoleTags
  #unauditedRefusals = 0
  #recordedMs = Number.NEGATIVE_INFINITY

  constructor(ports: CallerAccessPorts) {
    this.#ports = ports
  }

  /** The caller's roles, which give access to the entries reserved for them. Undefined for an admin, who sees all. */
  get roles(): RoleTags {
    this.#update()
    return this.#roles
  }

  /** The caller's permissions on the keys of a region, or undefined if it may do everything. */
  keys(regionId: number): Grants | undefined {
    this.#update()
    return this.#access?.keys(regionId)
  }

  mayReceive(regionId: number, bytes: Uint8Array, channelStart: number, channelEnd: number): boolean {
    this.#update()
    const access = this.#access
    return access === undefined || access.channels(regionId).allow(May.read, bytes, channelStart, channelEnd)
  }

  /**
   * Checks an operation, and notes in it which reserved entries it may see.
   * @throws CacheError PERMISSION_DENIED
   */
  check(op: Operation, body: Uint8Array): void {
    this.#update()
    op.roles = this.#roles
    if (op.roleCount > 0) this.#checkReservation(op, body)
    if (this.#access !== undefined) this.#require(this.#access, specOf(op.opcode), op, body)
  }

  /** Calls `changed` now if the rules or the caller's credentials are new. */
  refresh(): void {
    this.#update()
  }

  /** An entry can be reserved for roles only where callers have proved theirs, and every node respects it. */
  #checkReservation(op: Operation, body: Uint8Array): void {
    if (!this.#ports.requiresAuthentication || this.#identity?.proof === 'open')
      throw invalidArgument(
        'accessControl has no effect, because this cluster does not authenticate its callers: configure `auth` first',
      )
    if (this.#table?.hasReservations !== true)
      throw new CacheError(
        'UNSUPPORTED',
        'accessControl can be used once every node runs a release that supports it: finish the upgrade',
      )
    if (op.opcode === Opcode.atomic) {
      const reader = new ByteReader(body, op.valueStart, op.valueEnd)
      for (let left = op.count; left > 0; left--) {
        readAtomicMember(reader, this.#member)
        if (this.#member.roleCount > 0) checkReserved(this.#member)
      }
    } else checkReserved(op)
  }

  #require(access: Access, spec: OperationSpec, op: Operation, body: Uint8Array): void {
    const { regionId, keyStart, keyEnd } = op
    let needs = 0
    for (const permission of spec.needs) needs |= May[permission]
    switch (spec.subject) {
      case 'key': {
        // A failed condition returns the current entry, so a conditional write also needs the permission to read.
        const asked = op.condition !== ConditionCode.none && spec.isConditional ? needs | May.read : needs
        // A delete with the prefix BEFORE only completes a write of the caller and returns nothing, so the permission
        // to write is enough (R158).
        const all = op.opcode === Opcode.delete && op.beforeStamp >= 0 ? May.write : asked
        if (!access.keys(regionId).allow(all, body, keyStart, keyEnd)) this.#refuse(op, all, 'key', body)
        return
      }
      case 'some-keys': {
        const grants = access.keys(regionId)
        const isOneKey = op.opcode === Opcode.watch && op.mode === Name.channel
        const isAllowed = isOneKey
          ? grants.allow(needs, body, keyStart, keyEnd)
          : (grants.somewhere & needs) === needs
        if (!isAllowed) this.#refuse(op, needs, 'key', isOneKey ? body : undefined)
        return
      }
      case 'prefix':
        if (!access.keys(regionId).allowAll(needs, body, op.patternStart, op.patternEnd))
          this.#refuse(op, needs, 'key', undefined)
        return
      case 'region':
        if ((access.keys(regionId).everywhere & needs) !== needs) this.#refuse(op, needs, 'key', undefined)
        return
      case 'channel': {
        const grants = access.channels(regionId)
        const isPattern = op.opcode === Opcode.subscribe && op.mode === Name.pattern
        const isAllowed = isPattern
          ? (grants.somewhere & needs) === needs
          : grants.allow(needs, body, keyStart, keyEnd)
        if (!isAllowed) this.#refuse(op, needs, 'channel', isPattern ? undefined : body)
        return
      }
      case 'members': {
        const reader = new ByteReader(body, op.valueStart, op.valueEnd)
        const member = this.#member
        for (let left = op.count; left > 0; left--) {
          readAtomicMember(reader, member)
          this.#require(access, specOf(member.opcode), member, body)
        }
        return
      }
      case 'statistics':
        if ((access.cluster & needs) === needs || (access.keys(regionId).everywhere & May.read) !== 0) return
        this.#refuse(op, needs, 'key', undefined)
        return
      case 'nothing':
    }
  }

  #refuse(op: Operation, needs: number, kind: NameKind, body: Uint8Array | undefined): never {
    const { identity, table } = this.#ports
    const name = body?.subarray(op.keyStart, op.keyEnd)
    const error =
      table()?.refusal(identity(), needs, kind, op.regionId, name) ??
      new CacheError('PERMISSION_DENIED', 'the access rules are not known yet')
    throw this.refused(error)
  }

  /** Records a refusal in the audit log, and returns it. */
  refused(error: CacheError): CacheError {
    const { identity, audit, address, clock } = this.#ports
    this.#unauditedRefusals++
    const nowMs = clock.monotonicMs()
    if (nowMs - this.#recordedMs >= AUDIT_INTERVAL_MS) {
      this.#recordedMs = nowMs
      const details = { reason: error.message, operations: this.#unauditedRefusals }
      audit.record({ action: 'client.called', outcome: 'refused', caller: identity(), address, details })
      this.#unauditedRefusals = 0
    }
    return error
  }

  /** Records in the audit log that the caller has taken a lock from its holder. */
  brokeLock(region: string | undefined, key: Uint8Array): void {
    const { identity, audit, address } = this.#ports
    const details = { region, key: Buffer.from(key).toString() }
    audit.record({ action: 'lock.broken', outcome: 'done', caller: identity(), address, details })
  }

  #update(): void {
    const identity = this.#ports.identity()
    const table = this.#ports.table()
    if (identity === this.#identity && table === this.#table && table?.version === this.#version) return
    const isFirst = this.#identity === undefined
    const before = this.#access
    if (identity !== this.#identity)
      this.#roles = identity.roles.includes(ADMIN_ROLE) ? undefined : identity.roles.map(roleTag)
    this.#identity = identity
    this.#table = table
    this.#version = table?.version ?? -1
    this.#access = table?.of(identity)
    if (!isFirst && this.#access !== before) this.#ports.changed()
  }
}

/** @throws CacheError INVALID_ARGUMENT */
function checkReserved({ opcode, codec }: Operation): void {
  // Roles are stored as tags. A counter loses its tags when it is incremented, so it cannot be reserved.
  if (specOf(opcode).setsTags && codec !== Codec.counter) return
  throw invalidArgument('only entries that are stored as values can be reserved for roles')
}
