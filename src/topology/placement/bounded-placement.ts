/**
 * Assigns keys to the members of a hash ring with bounded loads. Keys are first assigned in ring order, and then moved
 * to even out the loads. As much of an earlier placement is kept as the bounds allow, so that few keys move when a
 * member joins or leaves.
 *
 * Zones take precedence over loads: the copies of a key are in as many zones as possible, whatever the effect on the
 * balance. The first copy of a key is its primary. Primary roles are balanced separately, among the members that hold
 * the key.
 */

import { boundsOf, level, type Movable } from './levelling.ts'
import { allotCopies, divide } from './quotas.ts'
import { type RingMember, zoneOf } from './ring-member.ts'

/** The part of a hash ring that placement needs. */
export interface Circle {
  readonly members: readonly RingMember[]
  /** The maximum load of a member, as a multiple of its fair share. */
  readonly loadFactor: number
  /** Returns the indexes of all members in ring order, starting at the key's position. */
  walk(key: string): number[]
}

/**
 * Returns, for each key, the indexes of the members that hold its `count` copies, with the primary first.
 * @param earlier the placement to preserve where possible, in the same form. It must omit members that have left the
 * ring.
 */
export function placeBounded(
  ring: Circle,
  keys: readonly string[],
  count: number,
  earlier?: readonly (readonly number[])[],
): number[][] {
  const placing = new Placing(ring, keys, count)
  keys.forEach((_, key) => {
    placing.keep(key, earlier?.[key] ?? [])
  })
  keys.forEach((_, key) => {
    placing.fill(key)
  })
  placing.level()
  placing.choosePrimaries()
  return placing.members
}

class Placing {
  readonly members: number[][]
  readonly #ring: Circle
  readonly #keys: readonly string[]
  readonly #copies: number
  /** The zone index of each member. */
  readonly #zones: readonly number[]
  /** Number of zones that should hold a copy of each key. */
  readonly #spread: number
  readonly #shares: readonly number[]
  readonly #high: readonly number[]
  readonly #loads: number[]

  constructor(ring: Circle, keys: readonly string[], count: number) {
    this.#ring = ring
    this.#keys = keys
    this.#copies = Math.min(count, ring.members.length)
    const names = ring.members.map(zoneOf)
    const zones = [...new Set(names)]
    this.#zones = names.map((name) => zones.indexOf(name))
    this.#spread = Math.min(this.#copies, zones.length)
    const sharers = ring.members.map((member, i) => ({
      weight: member.weight ?? 1,
      zone: names[i] as string,
    }))
    this.#shares = allotCopies(sharers, keys.length, count)
    this.#high = this.#shares.map((share) => boundsOf(share, ring.loadFactor).high)
    this.#loads = ring.members.map(() => 0)
    this.members = keys.map(() => [])
  }

  /**
   * Keeps the key on the members that held it before, unless that would give too many copies or cover too few zones.
   */
  keep(key: number, earlier: readonly number[]): void {
    const kept = this.members[key] as number[]
    for (const member of earlier)
      if (kept.length < this.#copies && this.#fits(kept, member)) this.#put(key, member)
  }

  /** Assigns the missing copies to the next members on the ring that have room, in zones without a copy. */
  fill(key: number): void {
    const held = this.members[key] as number[]
    if (held.length >= this.#copies) return
    const order = this.#ring.walk(this.#keys[key] as string)
    while (held.length < this.#copies) {
      const possible = order.filter((member) => this.#fits(held, member))
      const next =
        possible.find((member) => (this.#loads[member] as number) < (this.#high[member] as number)) ??
        leastLoaded(possible, this.#loads, this.#shares)
      if (next === undefined) return
      this.#put(key, next)
    }
  }

  level(): void {
    const cursors = this.#ring.members.map(() => 0)
    const movable: Movable = {
      moves: (from, wanted, best) => {
        const found: (number | undefined)[] = wanted.map(() => undefined)
        // The search resumes at the key where the last search ended, because the keys skipped then are unlikely to be
        // movable now.
        const start = cursors[from] as number
        for (let i = 0; i < this.members.length; i++) {
          const key = (start + i) % this.members.length
          const held = this.members[key] as number[]
          if (!held.includes(from)) continue
          for (let to = 0; to < wanted.length; to++) {
            if (wanted[to] !== true || found[to] !== undefined || !this.#fits(held, to, from)) continue
            found[to] = key
            if (best[to] !== true) continue
            cursors[from] = key
            return found
          }
        }
        return found
      },
      move: (key, from, to) => {
        const held = this.members[key] as number[]
        held[held.indexOf(from)] = to
      },
    }
    level(this.#loads, this.#shares, this.#ring.loadFactor, movable, 4 * this.#keys.length * this.#copies)
  }

  /**
   * Balances the primary roles. The first holder of each key stays its primary, unless that member is primary of too
   * many keys.
   */
  choosePrimaries(): void {
    const held = this.#loads
    const shares = divide(
      this.#keys.length,
      this.#ring.members.map((member, i) => ({
        weight: member.weight ?? 1,
        low: 0,
        high: held[i] as number,
      })),
    )
    const loads = held.map(() => 0)
    for (const [primary] of this.members) {
      if (primary !== undefined) loads[primary] = (loads[primary] as number) + 1
    }
    const cursors = held.map(() => 0)
    const movable: Movable = {
      moves: (from, wanted, best) => {
        const found: (number | undefined)[] = wanted.map(() => undefined)
        const start = cursors[from] as number
        for (let i = 0; i < this.members.length; i++) {
          const key = (start + i) % this.members.length
          const members = this.members[key] as number[]
          if (members[0] !== from) continue
          for (let m = 1; m < members.length; m++) {
            const to = members[m] as number
            if (wanted[to] !== true || found[to] !== undefined) continue
            found[to] = key
            if (best[to] !== true) continue
            cursors[from] = key
            return found
          }
        }
        return found
      },
      move: (key, _from, to) => {
        const members = this.members[key] as number[]
        members[members.indexOf(to)] = members[0] as number
        members[0] = to
      },
    }
    level(loads, shares, this.#ring.loadFactor, movable, 4 * this.#keys.length)
  }

  /**
   * Returns whether `member` may get a copy of a key, optionally replacing the holder `leaving`. The member must not
   * hold the key yet, and the remaining copies must still be able to cover the required number of zones.
   */
  #fits(held: readonly number[], member: number, leaving = -1): boolean {
    const zones = this.#zones
    let copies = 0
    let distinct = 1
    for (let i = 0; i < held.length; i++) {
      const one = held[i] as number
      if (one === member) return false
      if (one === leaving) continue
      copies++
      let isNew = zones[one] !== zones[member]
      for (let j = 0; isNew && j < i; j++) {
        const earlier = held[j] as number
        if (earlier !== leaving && zones[earlier] === zones[one]) isNew = false
      }
      if (isNew) distinct++
    }
    return this.#spread - distinct <= this.#copies - copies - 1
  }

  #put(key: number, member: number): void {
    this.members[key]?.push(member)
    this.#loads[member] = (this.#loads[member] as number) + 1
  }
}

function leastLoaded(
  members: readonly number[],
  loads: readonly number[],
  shares: readonly number[],
): number | undefined {
  const load = (member: number): number =>
    (loads[member] as number) / Math.max(1e-9, shares[member] as number)
  let best = members[0]
  for (const member of members) if (best === undefined || load(member) < load(best)) best = member
  return best
}
