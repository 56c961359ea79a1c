/**
 * The operation DELETE, which resolves to whether the key had an entry. In a region with a database, DELETE drops only
 * the cached copy of a row. A node cannot tell whether its caller means that, so the client refuses the calls that mean
 * the row.
 */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { type CacheError, invalidArgument } from '../../kernel/errors.ts'
import { Flag, Opcode } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import type { CallServices } from '../calls/call.ts'
import { Mutation, type WriteDefaults } from '../calls/mutation.ts'
import type { OperationId } from '../calls/operation-ids.ts'
import type { Link } from '../calls/pending.ts'
import { expectStatus } from '../calls/read-call.ts'
import { readFailedCondition } from '../calls/shown-entry.ts'
import type { RegionHandle, Target } from '../calls/target.ts'
import type { DeleteOptions, WriteOptions } from '../options/client-options.ts'

/** Removes an entry in any region, as evictions and invalidations do. */
export class DeleteMutation extends Mutation {
  constructor(options: WriteOptions | undefined, defaults: WriteDefaults) {
    super(Opcode.delete, options, defaults)
  }

  /** Whether the delete only marks the entry as stale, so that it stays available for its grace period. */
  get isStale(): boolean {
    return (this.flags & Flag.stale) !== 0
  }

  setMode(mode: DeleteOptions['mode']): void {
    if (mode !== undefined && mode !== 'delete' && mode !== 'stale')
      throw invalidArgument(`mode is ${String(mode)}; give 'delete' or 'stale'`)
    if (mode === 'stale') this.flags |= Flag.stale
  }

  override readResult(
    status: number,
    r: ByteReader,
    _: CallServices,
    region: RegionHandle,
    key: string,
  ): boolean {
    expectStatus(status, Status.ok, Status.absent, Status.conditionFailed)
    if (status === Status.conditionFailed) readFailedCondition(r, undefined, region, key)
    return status === Status.ok
  }
}

/**
 * The `delete` or `mdelete` of a caller without a store. It is refused in a region that writes to a database, where the
 * next read would bring the row back. The check is part of `encode`, because a lazy client learns the region only then.
 */
export class StorelessDeleteMutation extends DeleteMutation {
  readonly #region: RegionHandle

  constructor(region: RegionHandle, options: WriteOptions | undefined, defaults: WriteDefaults) {
    super(options, defaults)
    this.#region = region
  }

  override encode(
    w: ByteWriter,
    timeoutMs: number,
    target: Target,
    id: OperationId | undefined,
    uploadId: number,
    link: Link,
  ): void {
    const { name, write } = this.#region.record(target.topology)
    if (write !== undefined && !this.isStale) throw rowWouldStayError(name)
    super.encode(w, timeoutMs, target, id, uploadId, link)
  }
}

function rowWouldStayError(region: string): CacheError {
  return invalidArgument(
    `the entries of the region ${region} are copies of rows in a database, and this delete would leave the row: delete it with cache.region('${region}', { store }). To drop only the cached copy, use evict, InvalidatePattern in gRPC, or the command "ringcache key delete"`,
  )
}
