/**
 * The table of operations: what clients and nodes need to know about each opcode, apart from its bytes (operations.ts).
 * The compiler refuses an opcode without a row. No code may infer anything from the number of an opcode.
 */

import { Opcode } from './operations.ts'

/** The part of a node that carries an operation out (server/route.ts). An `uploaded-write` has its value on a bulk stream. */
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
  | 'pending'
  | 'sites'
  | 'none'

/**
 * What an operation concerns, and so what its permissions are checked against:
 * - `key`, `channel`: the one that it names.
 * - `some-keys`: the keys of a region that it finds. The answer has those that the caller may read.
 * - `prefix`: every key with the prefix that it names.
 * - `region`: every key of the region.
 * - `members`: its members, each as if it came alone.
 * - `statistics`: the counts of a region. A caller who may read all of its keys may see them, too.
 */
type Subject = 'key' | 'channel' | 'some-keys' | 'prefix' | 'region' | 'members' | 'statistics' | 'nothing'

/**
 * The payload of a successful result that had to wait (server/response-writer.ts):
 * - `version`, `float`, `count`, `grant`: numbers of the outcome.
 * - `bytes`: the payload that the outcome holds.
 * - `answer`: the same, whatever the status. A write logs its answer, so that a retry gets it again.
 */
type ResultShape = 'none' | 'version' | 'float' | 'count' | 'grant' | 'bytes' | 'answer'

export interface OperationSpec {
  readonly kind: OperationKind
  /** The first protocol version that has the operation. */
  readonly since: number
  readonly subject: Subject
  /** An operation that returns what is stored needs `read`. */
  readonly needs: readonly ('read' | 'write' | 'delete' | 'monitor')[]
  readonly result: ResultShape
  /** The statistic of the region that counts a write. */
  readonly statistic: 'sets' | 'deletes' | undefined
  /** Whether it may create an entry. It is refused when memory is full, or when the key is reserved for other roles. */
  readonly creates: boolean
  /** Whether it may have a condition. It needs `read` then, because a failed condition returns the entry. */
  readonly isConditional: boolean
  /** Whether its tags become those of the entry. They may then reserve it for roles. */
  readonly setsTags: boolean
  /** Whether it may be one of the writes of an atomic group. */
  readonly isGroupable: boolean
  /** Whether its time depends on what is stored, or on what others have subscribed to. */
  readonly isSlow: boolean
  /** Whether the node may refer to the bytes of the request after its first step. Others run without a copy of their frame. */
  readonly keepsFrame: boolean
  /** Whether a region with `write` takes it, if it is a write. */
  readonly withStore: 'allowed' | 'with-lease' | 'refused'
}

function row(kind: OperationKind, rest: Partial<OperationSpec>): OperationSpec {
  return {
    kind,
    since: 1,
    subject: 'key',
    needs: ['read'],
    result: 'none',
    statistic: undefined,
    creates: false,
    isConditional: false,
    setsTags: false,
    isGroupable: false,
    isSlow: false,
    keepsFrame: true,
    withStore: 'refused',
    ...rest,
  }
}

const LENT = { keepsFrame: false } as const
const READ = { ...LENT, result: 'answer' } as const
const WRITE = { needs: ['write'], statistic: 'sets' } as const
const SET = { ...WRITE, result: 'version', creates: true, isConditional: true, setsTags: true } as const
const UPDATE = { needs: ['read', 'write'], statistic: 'sets', creates: true } as const
const DELETE = { needs: ['delete'], statistic: 'deletes', isConditional: true, isGroupable: true } as const
const ANSWER = { since: 4, result: 'answer', isGroupable: true } as const
const SEARCH = { subject: 'some-keys', result: 'bytes', isSlow: true } as const
const CHANNEL = { since: 4, subject: 'channel', isSlow: true } as const
const ALLOWED = { withStore: 'allowed' } as const
const FILL = { ...SET, since: 2, withStore: 'with-lease' } as const
const REWRITE = { ...UPDATE, ...ALLOWED, since: 6, isConditional: true } as const
const STORE = { ...SET, ...ALLOWED, since: 7, result: 'grant', setsTags: false } as const
const SETTLE = { ...ALLOWED, since: 7, needs: ['read', 'write'], result: 'version' } as const
const SITES = { since: 7, subject: 'region', result: 'bytes', isSlow: true } as const
const IMPORT = { ...SITES, needs: ['write', 'delete'] } as const
const LOCK = { since: 4, needs: ['write'], isSlow: true } as const

const SPECS: Readonly<Record<keyof typeof Opcode, OperationSpec>> = {
  get: row('read', READ),
  getEntry: row('read', READ),
  has: row('read', READ),
  ttl: row('read', READ),
  // It grants the lease to load the entry, for which others wait.
  fetch: row('fetch', { ...READ, since: 2, needs: ['read', 'write'] }),
  lease: row('lease', { since: 2, needs: ['write'] }),
  set: row('write', { ...SET, ...LENT, isGroupable: true }),
  setUploaded: row('uploaded-write', SET),
  fill: row('write', { ...FILL, ...LENT }),
  fillUploaded: row('uploaded-write', FILL),
  rewrite: row('write', REWRITE),
  rewriteUploaded: row('uploaded-write', REWRITE),
  delete: row('write', { ...DELETE, ...LENT, ...ALLOWED }),
  expire: row('write', WRITE),
  touch: row('write', WRITE),
  increment: row('write', { ...UPDATE, ...LENT, result: 'float', isGroupable: true }),
  getAndDelete: row('write', { ...DELETE, ...ANSWER, needs: ['read', 'delete'] }),
  getAndTouch: row('write', { ...UPDATE, ...ANSWER, creates: false, isConditional: true }),
  count: row('write', { ...UPDATE, ...LENT, ...ANSWER, isConditional: true }),
  rateLimit: row('write', { ...UPDATE, ...LENT, ...ANSWER }),
  atomic: row('write', { ...UPDATE, subject: 'members', needs: [], result: 'bytes', isSlow: true }),
  clear: row('write', { ...ALLOWED, subject: 'prefix', needs: ['delete'], result: 'count', isSlow: true }),
  // Any entry may carry the tag.
  invalidate: row('write', { ...ALLOWED, since: 2, subject: 'region', needs: ['delete'], isSlow: true }),
  // The search refuses a tag that is also on entries which the caller may not delete.
  invalidateTags: row('search', { ...SEARCH, ...LENT, since: 7, needs: ['delete'] }),
  findPattern: row('search', { ...SEARCH, since: 7 }),
  findPrefix: row('search', { ...SEARCH, since: 7, subject: 'prefix', needs: ['delete'] }),
  scan: row('scan', SEARCH),
  stats: row('stats', { subject: 'statistics', needs: ['monitor'], isSlow: true }),
  publish: row('publish', { ...CHANNEL, needs: ['write'], result: 'count' }),
  subscribe: row('subscribe', CHANNEL),
  unsubscribe: row('unsubscribe', { ...CHANNEL, subject: 'nothing', needs: [] }),
  watch: row('watch', { ...SEARCH, since: 4 }),
  lock: row('lock', { ...LOCK, result: 'grant' }),
  unlock: row('lock', LOCK),
  extendLock: row('lock', LOCK),
  locks: row('lock', { ...LOCK, subject: 'some-keys', needs: ['read'] }),
  store: row('write', STORE),
  storeUploaded: row('uploaded-write', STORE),
  storeDeletion: row('write', { ...STORE, needs: ['delete'], statistic: 'deletes' }),
  amend: row('write', { ...STORE, since: 8 }),
  amendUploaded: row('uploaded-write', { ...STORE, since: 8 }),
  settle: row('write', SETTLE),
  settleRow: row('write', { ...SETTLE, since: 8 }),
  pending: row('pending', { ...SEARCH, since: 7 }),
  findPending: row('pending', { ...SEARCH, since: 7 }),
  // It moves the sender's position, so its caller can keep changes from the other sites.
  feed: row('sites', { ...SITES, needs: ['read', 'write', 'delete'] }),
  import: row('sites', IMPORT),
  importUploaded: row('uploaded-write', { ...IMPORT, result: 'none' }),
  // The other sites invalidate the tags on all keys.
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

/** An opcode that does not exist has the kind `none`. */
export function specOf(opcode: number): OperationSpec {
  return BY_OPCODE[opcode] ?? SPECS.none
}
