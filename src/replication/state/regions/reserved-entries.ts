/**
 * Access control can reserve an entry for certain user roles (docs/reference/security.md). Callers without such a role
 * see no entry: their reads miss, and their deletes do nothing. Their writes to the key are refused, because a write
 * would replace the reserved entry.
 */

import { type Engine, type EntryIndex, Freshness, NO_ENTRY } from '../../../engine/engine.ts'
import { ByteReader } from '../../../kernel/bytes.ts'
import { CacheError } from '../../../kernel/errors.ts'
import { ROLE_TAG, type RoleTags } from '../../../kernel/role-tags.ts'

/** Whether the entry is reserved for roles that the caller lacks. A stale entry is still reserved. */
export function isReservedForOthers(
  engine: Engine,
  entry: EntryIndex,
  roles: RoleTags,
  nowMs: number,
): boolean {
  return (
    entry !== NO_ENTRY && !engine.admits(entry, roles) && engine.freshness(entry, nowMs) !== Freshness.gone
  )
}

export function reservedEntryError(what: string): CacheError {
  return new CacheError(
    'PERMISSION_DENIED',
    `${what} reserved for other roles (accessControl): ask for one of them, or use another key`,
  )
}

/** The limit of remembered removals. It equals the number of recent log records that a node can hold. */
const REMOVALS_MAX = 262_144
const ROLE_BYTES_MAX = 16 * 1024 * 1024
/** Tags that reserve an entry for a role that nobody can have, because its name is not valid UTF-8. */
const NO_ACCESS_TAGS = Uint8Array.of(2, ROLE_TAG, ROLE_TAG)

/**
 * Remembers the roles of reserved entries that a log record removed or gave a new expiry. Such a record contains the
 * key but not the roles, and readers of the log who lack those roles must not learn the key. Each node notes the roles
 * as it applies the record.
 *
 * Beyond `ROLE_BYTES_MAX`, the roles of the oldest removals are forgotten. These removals are then shown only to
 * callers who may use every entry.
 */
export class ReservedRemovals {
  readonly #rolesByRemoval = new Map<string, Uint8Array>()
  /** The removals whose roles were forgotten. They are older than all removals in `#rolesByRemoval`. */
  readonly #forgottenRemovals = new Set<string>()
  #roleBytes = 0

  get isEmpty(): boolean {
    return this.#rolesByRemoval.size === 0
  }

  /** @param tags the entry's encoded tags, which begin with its roles */
  recordRemoval(partition: number, sequence: number, hash: number, tags: Uint8Array): void {
    const removalId = removalIdOf(partition, sequence, hash)
    const roles = rolesOf(tags)
    this.#roleBytes += roles.length - (this.#rolesByRemoval.get(removalId)?.length ?? 0)
    this.#rolesByRemoval.set(removalId, roles)
    while (this.#roleBytes > ROLE_BYTES_MAX || this.#rolesByRemoval.size > REMOVALS_MAX) {
      const [[oldest, { length }] = [removalId, roles]] = this.#rolesByRemoval
      this.#rolesByRemoval.delete(oldest)
      this.#roleBytes -= length
      this.#forgottenRemovals.add(oldest)
    }
    if (this.#rolesByRemoval.size + this.#forgottenRemovals.size <= REMOVALS_MAX) return
    const [oldest = removalId] = this.#forgottenRemovals
    this.#forgottenRemovals.delete(oldest)
  }

  /** The role tags of the entry that the record removed; undefined if the entry was not reserved. */
  tagsOf(partition: number, sequence: number, hash: number): Uint8Array | undefined {
    const removalId = removalIdOf(partition, sequence, hash)
    return (
      this.#rolesByRemoval.get(removalId) ??
      (this.#forgottenRemovals.has(removalId) ? NO_ACCESS_TAGS : undefined)
    )
  }
}

/** A copy of the tags that are roles. */
function rolesOf(tags: Uint8Array): Uint8Array {
  const r = new ByteReader(tags)
  let end = 0
  while (r.remaining > 0 && r.blob()[0] === ROLE_TAG) end = r.at
  return tags.slice(0, end)
}

function removalIdOf(partition: number, sequence: number, hash: number): string {
  return `${partition} ${sequence} ${hash}`
}
