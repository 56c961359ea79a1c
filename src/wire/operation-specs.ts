/**
 * A table with the properties of each opcode that clients and nodes need, apart from its encoding (operations.ts). An
 * opcode without a row is a compile error. No code may infer anything from the numeric value of an opcode.
 */

import { Opcode } from './operations.ts'

/**
 * Selects the part of a node that executes an operation (server/route.ts). An `uploaded-write` receives its value on a
 * bulk stream.
 */
export type OperationKind =
  | 'read'
  | 'fetch'
  | 'lease'
  | 'write'
  | 'uploaded-write'
  | 'scan'
  | 'search'
  | 'stats'
  | 'publish'
  | 'subscribe'
  | 'unsubscribe'
  | 'watch'
  | 'lock'
  | 'turn'
  | 'pending'
  | 'sites'
  | 'none'

/**
 * The target against which the permissions of an operation are checked:
 * - `key`, `channel`: the key or channel that the operation names.
 * - `some-keys`: the keys that the operation finds in a region. The answer contains only keys that the caller may read.
 * - `prefix`: every key with the given prefix.
 * - `region`: every key of the region.
 * - `members`: each operation of an atomic group, checked as if it were sent alone.
 * - `statistics`: the counters of a region. A caller who may read all keys of the region may see them too.
 */
type Subject = 'key' | 'channel' | 'some-keys' | 'prefix' | 'region' | 'members' | 'statistics' | 'nothing'

/**
 * How the payload of a successful result is encoded when the operation completes asynchronously
 * (server/response-writer.ts):
 * - `version`, `float`, `count`, `grant`: the payload is built from the numeric fields of the outcome.
 * - `bytes`: the outcome holds the encoded payload.
 * - `answer`: like `bytes`, but also for unsuccessful results. A write stores this payload in the log, so that a retry
 *   gets the same answer.
 */
type ResultShape = 'none' | 'version' | 'float' | 'count' | 'grant' | 'bytes' | 'answer'

export interface OperationSpec {
  readonly kind: OperationKind
  readonly subject: Subject
  /** The permissions that the caller needs. Any operation that returns stored data needs `read`. */
  readonly needs: readonly ('read' | 'write' | 'delete' | 'monitor')[]
  readonly result: ResultShape
  /** The region counter that this operation increments, if it is a write. */
  readonly statistic: 'sets' | 'deletes' | undefined
  /**
   * Whether the operation may create an entry. Such an operation is refused when memory is full, or when the key is
   * restricted to other roles.
   */
  readonly creates: boolean
  /** Whether the operation does nothing, and answers `absent`, if its key has no entry. */
  readonly needsEntry: boolean
  /**
   * Whether the operation may have a condition. With a condition, the caller also needs `read`, because a failed
   * condition returns the entry.
   */
  readonly isConditional: boolean
  /**
   * Whether the operation stores the request's tags with the entry. The roles that may access an entry are also stored
   * as tags, so such an operation can restrict access to the entry.
   */
  readonly setsTags: boolean
  /** Whether the operation's running time depends on the stored data or on the subscriptions of other clients. */
  readonly isSlow: boolean
  /**
   * Whether the node may still need the request's bytes after the operation's first step. The node copies the request
   * frame only for such operations.
   */
  readonly keepsFrame: boolean
  /** Whether this write is accepted in a region that is backed by a database (the setting `write`). */
  readonly withStore: 'allowed' | 'with-lease' | 'refused'
}

function row(kind: OperationKind, rest: Partial<OperationSpec>): OperationSpec {
  return {
    kind,
    subject: 'key',
    needs: ['read'],
    result: 'none',
    statistic: undefined,
    creates: false,
    needsEntry: false,
    isConditional: false,
    setsTags: false,
    isSlow: false,
    keepsFrame: true,
    withStore: 'refused',
    ...rest,
  }
}

const LENT = { keepsFrame: false } as const
const OF_ENTRY = { needsEntry: true } as const
const READ = { ...LENT, ...OF_ENTRY, result: 'answer' } as const
const WRITE = { needs: ['write'], statistic: 'sets' } as const
const SET = { ...WRITE, result: 'version', creates: true, isConditional: true, setsTags: true } as const
const UPDATE = { needs: ['read', 'write'], statistic: 'sets', creates: true } as const
const DELETE = { needs: ['delete'], statistic: 'deletes', isConditional: true } as const
const ANSWER = { result: 'answer' } as const
const SEARCH = { subject: 'some-keys', result: 'bytes', isSlow: true } as const
const CHANNEL = { subject: 'channel', isSlow: true } as const
const ALLOWED = { withStore: 'allowed' } as const
const FILL = { ...SET, withStore: 'with-lease' } as const
const REWRITE = { ...UPDATE, ...ALLOWED, isConditional: true } as const
const STORE = { ...SET, ...ALLOWED, result: 'grant', setsTags: false } as const
const SETTLE = { ...ALLOWED, needs: ['read', 'write'], result: 'version' } as const
const SITES = { subject: 'region', result: 'bytes', isSlow: true } as const
const IMPORT = { ...SITES, needs: ['write', 'delete'] } as const
const LOCK = { needs: ['write'], isSlow: true } as const

const SPECS: Readonly<Record<keyof typeof Opcode, OperationSpec>> = {
  get: row('read', READ),
  getEntry: row('read', READ),
  has: row('read', READ),
  ttl: row('read', READ),
  // FETCH also needs the `write` permission, because its caller may get the exclusive lease to load the entry. Other
  // clients must then wait for that caller.
  fetch: row('fetch', { ...READ, needs: ['read', 'write'], needsEntry: false }),
  lease: row('lease', { needs: ['write'] }),
  set: row('write', { ...SET, ...LENT }),
  setUploaded: row('uploaded-write', SET),
  fill: row('write', { ...FILL, ...LENT }),
  fillUploaded: row('uploaded-write', FILL),
  rewrite: row('write', REWRITE),
  rewriteUploaded: row('uploaded-write', REWRITE),
  delete: row('write', { ...DELETE, ...OF_ENTRY, ...LENT, ...ALLOWED }),
  expire: row('write', { ...WRITE, ...OF_ENTRY }),
  touch: row('write', { ...WRITE, ...OF_ENTRY }),
  increment: row('write', { ...UPDATE, ...LENT, result: 'float' }),
  getAndDelete: row('write', { ...DELETE, ...OF_ENTRY, ...ANSWER, needs: ['read', 'delete'] }),
  getAndTouch: row('write', { ...UPDATE, ...OF_ENTRY, ...ANSWER, creates: false, isConditional: true }),
  count: row('write', { ...UPDATE, ...LENT, ...ANSWER, isConditional: true }),
  rateLimit: row('write', { ...UPDATE, ...LENT, ...ANSWER }),
  atomic: row('write', { ...UPDATE, subject: 'members', needs: [], result: 'bytes', isSlow: true }),
  clear: row('write', { ...ALLOWED, subject: 'prefix', needs: ['delete'], result: 'count', isSlow: true }),
  // INVALIDATE needs its permission on the whole region, because any entry may carry the tag.
  invalidate: row('write', { ...ALLOWED, subject: 'region', needs: ['delete'], isSlow: true }),
  // INVALIDATE_TAGS checks the permission for each tagged entry that it finds. A tag is refused if the caller may not
  // delete all entries with that tag.
  invalidateTags: row('search', { ...SEARCH, ...LENT, needs: ['delete'] }),
  findPattern: row('search', SEARCH),
  findPrefix: row('search', { ...SEARCH, subject: 'prefix', needs: ['delete'] }),
  stamps: row('search', { ...SEARCH, needs: ['write'] }),
  scan: row('scan', SEARCH),
  stats: row('stats', { subject: 'statistics', needs: ['monitor'], isSlow: true }),
  publish: row('publish', { ...CHANNEL, needs: ['write'], result: 'count' }),
  subscribe: row('subscribe', CHANNEL),
  unsubscribe: row('unsubscribe', { ...CHANNEL, subject: 'nothing', needs: [] }),
  turn: row('turn', { ...LENT, needs: ['read', 'write'], result: 'count' }),
  watch: row('watch', SEARCH),
  lock: row('lock', { ...LOCK, result: 'grant' }),
  unlock: row('lock', LOCK),
  extendLock: row('lock', LOCK),
  locks: row('lock', { ...LOCK, subject: 'some-keys', needs: ['read'] }),
  store: row('write', STORE),
  storeUploaded: row('uploaded-write', STORE),
  storeDeletion: row('write', { ...STORE, needs: ['delete'], statistic: 'deletes' }),
  amend: row('write', STORE),
  amendUploaded: row('uploaded-write', STORE),
  settle: row('write', SETTLE),
  settleRow: row('write', SETTLE),
  pending: row('pending', SEARCH),
  findPending: row('pending', SEARCH),
  // FEED, which reads changes for other sites, also needs `write` and `delete`. Its caller can mark changes as
  // delivered, and could thereby keep them from ever reaching those sites.
  feed: row('sites', { ...SITES, needs: ['read', 'write', 'delete'] }),
  import: row('sites', IMPORT),
  importUploaded: row('uploaded-write', { ...IMPORT, result: 'none' }),
  // ANNOUNCE needs the `delete` permission on the whole region, because it makes the other sites invalidate every entry
  // with the announced tags.
  announce: row('sites', { ...SITES, needs: ['delete'] }),
  invalidateAnnounced: row('search', { ...SITES, needs: ['delete'] }),
  importTags: row('sites', IMPORT),
  announcements: row('sites', IMPORT),
  copy: row('sites', { ...SITES, needs: ['read', 'write'] }),
  siteStatus: row('sites', { ...SITES, subject: 'statistics', needs: ['monitor'] }),
  none: row('none', { subject: 'nothing', needs: [] }),
}

const BY_OPCODE: OperationSpec[] = Array.from({ length: 256 }, () => SPECS.none)
for (const [name, spec] of Object.entries(SPECS)) BY_OPCODE[Opcode[name as keyof typeof Opcode]] = spec

/** Returns the properties of an opcode. An unknown opcode has the kind `none`. */
export function specOf(opcode: number): OperationSpec {
  return BY_OPCODE[opcode] ?? SPECS.none
}

const GROUPABLE = ['set', 'delete', 'increment', 'count', 'getAndDelete', 'getAndTouch', 'rateLimit'] as const
const GROUPABLE_OPCODES = new Set<number>(GROUPABLE.map((name) => Opcode[name]))

/** Whether the operation may be a mutation in an atomic group. The type makes the compiler demand a decision for each. */
export function isGroupable(opcode: number): opcode is (typeof Opcode)[(typeof GROUPABLE)[number]] {
  return GROUPABLE_OPCODES.has(opcode)
}
