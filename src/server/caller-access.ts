/**
 * Decides what the caller of one stream may do. Each check uses the current access rules and credentials, so a change
 * also applies to watches, subscriptions and waiting operations that began earlier.
 *
 * An entry can also be reserved for some roles (the option `accessControl`), which hides it from other callers.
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
  /** Returns the access rules, or undefined until a topology is committed. */
  table(): AccessTable | undefined
  /** Called when the caller's permissions have changed. */
  onPermissionsChanged(): void
}

/** The shortest interval between two audit entries for the refusals of one stream. */
const AUDIT_INTERVAL_MS = 10_000

export class CallerAccess {
  readonly #ports: CallerAccessPorts
  readonly #atomicMember = new Operation()
  #identity: Identity | undefined
  #table: AccessTable | undefined
  #tableVersion = -1
  /** The caller's permissions, or undefined if it is unrestricted. */
  #access: Access | undefined
  #roles: RoleTags
  #unauditedRefusals = 0
  #lastAuditMs = Number.NEGATIVE_INFINITY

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
   * Checks that the caller may run the operation. Also sets `op.roles`, which decides the reserved entries it sees.
   * @throws CacheError PERMISSION_DENIED
   */
  check(op: Operation, body: Uint8Array): void {
    this.#update()
    op.roles = this.#roles
    if (op.roleCount > 0) this.#checkReservation(op, body)
    if (this.#access !== undefined) this.#requirePermissions(this.#access, specOf(op.opcode), op, body)
  }

  /** Recomputes the permissions now, so that a change is reported without waiting for the next operation. */
  refresh(): void {
    this.#update()
  }

  /** Refuses to reserve an entry for roles unless callers are authenticated. */
  #checkReservation(op: Operation, body: Uint8Array): void {
    if (!this.#ports.requiresAuthentication || this.#identity?.proof === 'open')
      throw invalidArgument(
        'accessControl has no effect, because this cluster does not authenticate its callers: configure `auth` first',
      )
    if (op.opcode === Opcode.atomic) {
      const reader = new ByteReader(body, op.valueStart, op.valueEnd)
      for (let left = op.count; left > 0; left--) {
        readAtomicMember(reader, this.#atomicMember)
        if (this.#atomicMember.roleCount > 0) checkReservable(this.#atomicMember)
      }
    } else checkReservable(op)
  }

  #requirePermissions(access: Access, spec: OperationSpec, op: Operation, body: Uint8Array): void {
    const { regionId, keyStart, keyEnd } = op
    let needs = 0
    for (const permission of spec.needs) needs |= May[permission]
    switch (spec.subject) {
      case 'key': {
        // A failed condition returns the current entry, so a conditional write also needs the permission to read.
        const needsWithCondition =
          op.condition !== ConditionCode.none && spec.isConditional ? needs | May.read : needs
        // A delete with a `beforeStamp` only completes an earlier write of the caller and returns nothing, so the
        // permission to write is enough (R158).
        const effectiveNeeds =
          op.opcode === Opcode.delete && op.beforeStamp >= 0 ? May.write : needsWithCondition
        if (!access.keys(regionId).allow(effectiveNeeds, body, keyStart, keyEnd))
          this.#refuse(op, effectiveNeeds, 'key', body)
        return
      }
      case 'some-keys': {
        const grants = access.keys(regionId)
        // WATCH shares its modes with SUBSCRIBE, so `channel` means an exact name instead of a pattern.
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
        const member = this.#atomicMember
        for (let left = op.count; left > 0; left--) {
          readAtomicMember(reader, member)
          this.#requirePermissions(access, specOf(member.opcode), member, body)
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
    throw this.recordRefusal(error)
  }

  /** Records a refusal in the audit log, and returns it. */
  recordRefusal(error: CacheError): CacheError {
    const { identity, audit, address, clock } = this.#ports
    this.#unauditedRefusals++
    const nowMs = clock.monotonicMs()
    if (nowMs - this.#lastAuditMs >= AUDIT_INTERVAL_MS) {
      this.#lastAuditMs = nowMs
      const details = { reason: error.message, operations: this.#unauditedRefusals }
      audit.record({ action: 'client.called', outcome: 'refused', caller: identity(), address, details })
      this.#unauditedRefusals = 0
    }
    return error
  }

  /** Records in the audit log that the caller has taken a lock from its holder. */
  recordBrokenLock(region: string | undefined, key: Uint8Array): void {
    const { identity, audit, address } = this.#ports
    const details = { region, key: Buffer.from(key).toString() }
    audit.record({ action: 'lock.broken', outcome: 'done', caller: identity(), address, details })
  }

  #update(): void {
    const identity = this.#ports.identity()
    const table = this.#ports.table()
    if (identity === this.#identity && table === this.#table && table?.version === this.#tableVersion) return
    const isFirst = this.#identity === undefined
    const previousAccess = this.#access
    if (identity !== this.#identity)
      this.#roles = identity.roles.includes(ADMIN_ROLE) ? undefined : identity.roles.map(roleTag)
    this.#identity = identity
    this.#table = table
    this.#tableVersion = table?.version ?? -1
    this.#access = table?.of(identity)
    if (!isFirst && this.#access !== previousAccess) this.#ports.onPermissionsChanged()
  }
}

/** @throws CacheError INVALID_ARGUMENT */
function checkReservable({ opcode, codec }: Operation): void {
  // Roles are stored as tags. A counter loses its tags when it is incremented, so it cannot be reserved.
  if (specOf(opcode).setsTags && codec !== Codec.counter) return
  throw invalidArgument('only entries that are stored as values can be reserved for roles')
}
