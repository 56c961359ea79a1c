/** The operation DELETE, which resolves to whether the key had an entry. */

import type { ByteReader } from '../../kernel/bytes.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import { Flag, Opcode } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import type { CallServices } from '../calls/call.ts'
import { Mutation, type WriteDefaults } from '../calls/mutation.ts'
import { LOADING_VERSION } from '../calls/protocol-version.ts'
import { expectStatus } from '../calls/read-call.ts'
import { readFailedCondition } from '../calls/shown-entry.ts'
import type { RegionHandle } from '../calls/target.ts'
import type { DeleteOptions, WriteOptions } from '../options/client-options.ts'

export class DeleteMutation extends Mutation {
  constructor(options: WriteOptions | undefined, defaults: WriteDefaults) {
    super(Opcode.delete, options, defaults)
  }

  /** The lowest protocol version that a node needs for this operation. */
  override get version(): number {
    return this.isStale ? LOADING_VERSION : super.version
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
