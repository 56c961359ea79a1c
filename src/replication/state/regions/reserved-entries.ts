/**
 * Entries that are reserved for some roles (docs/reference/security.md). To other callers there is no such entry: they
 * find nothing, and delete nothing. But they can't write the key, because that would replace it.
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

export function reservedForOthers(what: string): CacheError {
  return new CacheError(
    'PERMISSION_DENIED',
    `${what} reserved for other roles (accessControl): ask for one of them, or use another key`,
  )
}

/** The limit of remembered removals. It equals the limit of records in the backlog. */
const REMOVALS_MAX = 262_144
const ROLE_BYTES_MAX = 16 * 1024 * 1024
/** Tags that reserve an entry for a role that nobody can have, because its name is not valid UTF-8. */
const NOBODY = Uint8Array.of(2, ROLE_TAG, ROLE_TAG)

/**
 * Remembers the roles of reserved entries that a log record removed or gave a new expiry. Such a record contains the
 * key but not the roles, and readers of the log who lack those roles must not learn the key. Each node notes the roles
 * as it applies the record.
 *
 * Beyond `ROLE_BYTES_MAX`, the roles of the oldest removals are forgotten. These removals are then shown only to
 * callers who may use every entry.
 */
export class ReservedRemovals {
  readonly #roles = new Map<string, Uint8Array>()
  /** The removals whose roles were forgotten. They are older than all removals in `#roles`. */
  readonly #forgotten = new Set<string>()
  #roleBytes = 0

  get isEmpty(): boolean {
    return this.#roles.size === 0
  }

  /** @param tags the entry's encoded tags, which begin with its roles */
  note(partition: number, sequence: number, hash: number, tags: Uint8Array): void {
    const name = nameOf(partition, sequence, hash)
    const roles = rolesOf(tags)
    this.#roleBytes += roles.length - (this.#roles.get(name)?.length ?? 0)
    this.#roles.set(name, roles)
    while (this.#roleBytes > ROLE_BYTES_MAX || this.#roles.size > REMOVALS_MAX) {
      const [[oldest, { length }] = [name, roles]] = this.#roles
      this.#roles.delete(oldest)
      this.#roleBytes -= length
      this.#forgotten.add(oldest)
    }
    if (this.#roles.size + this.#forgotten.size <= REMOVALS_MAX) return
    const [oldest = name] = this.#forgotten
    this.#forgotten.delete(oldest)
  }

  /** The role tags of the entry that the record removed; undefined if the entry was not reserved. */
  tagsOf(partition: number, sequence: number, hash: number): Uint8Array | undefined {
    const name = nameOf(partition, sequence, hash)
    return this.#roles.get(name) ?? (this.#forgotten.has(name) ? NOBODY : undefined)
  }
}

/** A copy of the tags that are roles. */
function rolesOf(tags: Uint8Array): Uint8Array {
  const r = new ByteReader(tags)
  let end = 0
  while (r.remaining > 0 && r.blob()[0] === ROLE_TAG) end = r.at
  return tags.slice(0, end)
}

function nameOf(partition: number, sequence: number, hash: number): string {
  return `${partition} ${sequence} ${hash}`
}
