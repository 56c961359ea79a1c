/**
 * Computes how many copies of keys each ring member should hold. The copies are divided by weight, with two
 * constraints: a member holds a key at most once, and each key is spread over as many zones as possible. In a small
 * cluster, a member with a high weight therefore gets less than its proportional share, and the other members get the
 * rest.
 */

export interface Allotted {
  readonly weight: number
  readonly low: number
  readonly high: number
}

/**
 * Divides `total` in proportion to the weights, keeping each part between its `low` and `high`. Each part is
 * `clamp(level · weight)`, where `level` is chosen so that the parts add up to `total`. If the bounds allow no such
 * sum, every part gets its nearest bound.
 */
export function divide(total: number, parts: readonly Allotted[]): number[] {
  const at = (level: number): number[] =>
    parts.map(({ weight, low, high }) => Math.min(high, Math.max(low, level * weight)))
  const sum = (shares: readonly number[]): number => shares.reduce((a, b) => a + b, 0)
  let low = 0
  let high = 1
  const most = sum(parts.map((part) => part.high))
  while (sum(at(high)) < Math.min(total, most) && high < 1e12) high *= 2
  // 100 bisections reach the precision of doubles.
  for (let i = 0; i < 100; i++) {
    const middle = (low + high) / 2
    if (sum(at(middle)) < total) low = middle
    else high = middle
  }
  return at(high)
}

export interface Sharer {
  readonly weight: number
  readonly zone: string
}

/** Returns the number of copies that each member should hold, given `keys` keys with `count` copies each. */
export function allotCopies(members: readonly Sharer[], keys: number, count: number): number[] {
  const copies = Math.min(count, members.length)
  const zones = [...new Set(members.map(({ zone }) => zone))]
  const spread = Math.min(zones.length, copies)
  const zoneShares = divide(
    keys * copies,
    zones.map((name) => {
      const inside = members.filter(({ zone }) => zone === name)
      const weight = inside.reduce((sum, member) => sum + member.weight, 0)
      // With fewer zones than copies, every zone holds every key. With more zones than copies, a zone holds each key at
      // most once.
      const most = zones.length >= copies ? 1 : Math.min(inside.length, copies - (spread - 1))
      return { weight, low: zones.length <= copies ? keys : 0, high: keys * most }
    }),
  )
  const shares = new Array<number>(members.length).fill(0)
  zones.forEach((name, z) => {
    const inside = members.flatMap((member, i) => (member.zone === name ? [i] : []))
    const divided = divide(
      zoneShares[z] as number,
      inside.map((i) => ({ weight: (members[i] as Sharer).weight, low: 0, high: keys })),
    )
    inside.forEach((i, at) => {
      shares[i] = divided[at] as number
    })
  })
  return shares
}
