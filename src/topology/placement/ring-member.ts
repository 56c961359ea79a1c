/**
 * A member of a hash ring, and its zone.
 */

export interface RingMember {
  /** The member's id, which must be unique within the ring. */
  readonly id: string
  /** The member's share of the keys relative to the other members. It must be above 0. Default 1. */
  readonly weight?: number
  /**
   * The member's zone. The owners of a key are taken from distinct zones where possible. By default, each member forms
   * its own zone.
   */
  readonly zone?: string
}

/** Returns the zone of a member. A member without a zone gets a unique zone derived from its id. */
export function zoneOf(member: RingMember): string {
  return member.zone === undefined || member.zone === '' ? `\0${member.id}` : member.zone
}
