/**
 * Encodes the roles to which access to an entry is restricted. The roles are stored as the entry's first tags, so that
 * replicas, copies, snapshots and backups include them without an extra field. A role tag is the byte 0xff followed by
 * the role's name. This byte never occurs in UTF-8, so a user's tag cannot be mistaken for a role tag.
 */

export const ROLE_TAG = 0xff

/** The tags of a caller's roles, or undefined if the caller may access every entry. */
export type RoleTags = readonly Uint8Array[] | undefined

export function roleTag(role: string): Uint8Array {
  const name = Buffer.from(role)
  const tag = new Uint8Array(1 + name.length)
  tag[0] = ROLE_TAG
  tag.set(name, 1)
  return tag
}
