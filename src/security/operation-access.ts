/**
 * The permissions that each operation of clients needs. Whatever returns what is stored needs `read`: so do conditions,
 * because a failed one returns the present entry.
 */

import { Opcode } from '../wire/operations.ts'
import { May } from './access.ts'

/**
 * What an operation concerns:
 * - `key`, `channel`: the one that it names.
 * - `some-keys`: keys of a region that it finds. The answer has those that the caller may read.
 * - `some-channels`: those of a pattern. The caller gets those that it may read.
 * - `prefix`: every key with the prefix that it names.
 * - `region`: every key of the region.
 * - `members`: its members, each as if it came alone.
 * - `statistics`: counts of a region. Whoever may read all of its keys may see them, too.
 * - `nothing`.
 */
export type Concerns =
  | 'key'
  | 'channel'
  | 'some-keys'
  | 'prefix'
  | 'region'
  | 'members'
  | 'statistics'
  | 'nothing'

export interface OperationAccess {
  readonly concerns: Concerns
  /** Bits of `May`. */
  readonly needs: number
}

const { read, write, monitor } = May
const remove: number = May.delete

/** Complete: the compiler refuses an operation without its permissions. */
const OPERATION_ACCESS: Readonly<Record<keyof typeof Opcode, OperationAccess>> = {
  get: { concerns: 'key', needs: read },
  getEntry: { concerns: 'key', needs: read },
  has: { concerns: 'key', needs: read },
  ttl: { concerns: 'key', needs: read },
  // Grants the lease to load the entry, for which others wait.
  fetch: { concerns: 'key', needs: read | write },
  lease: { concerns: 'key', needs: write },
  set: { concerns: 'key', needs: write },
  setUploaded: { concerns: 'key', needs: write },
  delete: { concerns: 'key', needs: remove },
  expire: { concerns: 'key', needs: write },
  touch: { concerns: 'key', needs: write },
  increment: { concerns: 'key', needs: read | write },
  atomic: { concerns: 'members', needs: 0 },
  fill: { concerns: 'key', needs: write },
  fillUploaded: { concerns: 'key', needs: write },
  rewrite: { concerns: 'key', needs: read | write },
  rewriteUploaded: { concerns: 'key', needs: read | write },
  scan: { concerns: 'some-keys', needs: read },
  clear: { concerns: 'prefix', needs: remove },
  stats: { concerns: 'statistics', needs: monitor },
  // Any entry may carry the tag.
  invalidate: { concerns: 'region', needs: remove },
  // The search refuses a tag that other entries carry.
  invalidateTags: { concerns: 'some-keys', needs: remove },
  findPattern: { concerns: 'some-keys', needs: read },
  findPrefix: { concerns: 'prefix', needs: remove },
  publish: { concerns: 'channel', needs: write },
  subscribe: { concerns: 'channel', needs: read },
  unsubscribe: { concerns: 'nothing', needs: 0 },
  watch: { concerns: 'some-keys', needs: read },
  lock: { concerns: 'key', needs: write },
  unlock: { concerns: 'key', needs: write },
  extendLock: { concerns: 'key', needs: write },
  locks: { concerns: 'some-keys', needs: read },
  getAndDelete: { concerns: 'key', needs: read | remove },
  getAndTouch: { concerns: 'key', needs: read | write },
  count: { concerns: 'key', needs: read | write },
  rateLimit: { concerns: 'key', needs: read | write },
  none: { concerns: 'nothing', needs: 0 },
}

/** The same by number. */
export const ACCESS_OF_OPCODE: readonly (OperationAccess | undefined)[] = byOpcode()

function byOpcode(): (OperationAccess | undefined)[] {
  const all = new Array<OperationAccess | undefined>(256).fill(undefined)
  for (const name of Object.keys(Opcode) as (keyof typeof Opcode)[])
    all[Opcode[name]] = OPERATION_ACCESS[name]
  return all
}
