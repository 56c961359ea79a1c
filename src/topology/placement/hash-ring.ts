/**
 * A consistent hash ring (Karger et al., STOC 1997) with virtual nodes, weights and zones.
 *
 * Each member has `virtualNodes` points per unit of weight on a circle of 2^48 positions. A key belongs to the member
 * whose point follows the key's position. A new member takes keys from the existing members, and no keys move between
 * existing members. Further owners of a key are the next members on the circle, preferring zones that have no owner
 * yet.
 *
 * `place` also bounds the load (Mirrokni, Thorup & Zadimoghaddam, "Consistent hashing with bounded loads", SODA 2018):
 * no member gets more than `loadFactor` times its share of the keys. The excess goes to the next member with room.
 *
 * Building the ring or adding a node costs one hash per new point. A lookup is a binary search.
 */

import { hash as digestOf } from 'node:crypto'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { numberIn, refuseUnknown, shown } from '../../kernel/option-checks.ts'
import { type Circle, placeBounded } from './bounded-placement.ts'
import { type RingMember, zoneOf } from './ring-member.ts'

export type { RingMember } from './ring-member.ts'

/** Maps a string to an integer 0 … 2^48 − 1, evenly. */
export type RingHash = (text: string) => number

export interface RingOptions {
  /** The number of points on the ring per unit of a member's weight, 150–256. Default 200. */
  readonly virtualNodes?: number
  /** The maximum load that `place` gives a member, as a multiple of its fair share, 1.01–2. Default 1.05. */
  readonly loadFactor?: number
  /** The hash function that positions keys and members on the ring. The default takes the first 48 bits of SHA-256. */
  readonly hash?: RingHash
}

/** The number of hexadecimal digits in a 48-bit ring position. */
const PLACE_DIGITS = 12

export class ConsistentHashRing implements Circle {
  readonly loadFactor: number
  readonly #virtualNodes: number
  readonly #hash: RingHash
  #members: readonly RingMember[] = []
  /** Positions of each member's points. */
  #places: readonly (readonly number[])[] = []
  /**
   * The ring positions of all points in ascending order. The parallel array `#owners` holds the member index of each
   * point.
   */
  #points: Float64Array = new Float64Array(0)
  #owners: Uint32Array = new Uint32Array(0)
  #zones: readonly string[] = []

  /**
   * @param members the initial members. A string denotes a member with that id and weight 1.
   * @throws CacheError CONFIGURATION if an option or a weight is out of range or two members share an id
   */
  constructor(members: readonly (RingMember | string)[] = [], options: RingOptions = {}) {
    refuseUnknown(options, ['virtualNodes', 'loadFactor', 'hash'], 'a ring')
    const { virtualNodes = 200, loadFactor = 1.05, hash = sha256Place } = options
    demand(virtualNodes >= 150 && virtualNodes <= 256, `virtualNodes is ${virtualNodes}; use 150 to 256`)
    demand(loadFactor >= 1.01 && loadFactor <= 2, `loadFactor is ${loadFactor}; use 1.01 to 2`)
    demand(
      Array.isArray(members),
      "the members of a ring must be an array: new ConsistentHashRing(['a', 'b'], { virtualNodes: 200 })",
    )
    this.loadFactor = loadFactor
    this.#virtualNodes = virtualNodes
    this.#hash = hash
    const list = members.map((member) => memberOf(member))
    demand(new Set(list.map(({ id }) => id)).size === list.length, 'two members of a ring share an id')
    this.#set(
      list,
      list.map((member) => this.#placesOf(member)),
    )
  }

  get members(): readonly RingMember[] {
    return this.#members
  }

  /**
   * Adds a node, which takes its share of the keys from the existing nodes. No keys move between existing nodes.
   * @param weight the node's relative share, above 0 and at most 1000. Defaults to `node.weight`, or else 1.
   * @throws CacheError CONFIGURATION if the weight is out of range or the ring has a node with this id
   */
  addNode(node: RingMember | string, weight?: number): void {
    const member = memberOf(node, weight)
    demand(
      !this.#members.some(({ id }) => id === member.id),
      `${member.id} is on the ring already; remove it first to change it`,
    )
    const places = this.#placesOf(member)
    this.#set([...this.#members, member], [...this.#places, places])
  }

  /**
   * Removes a node. Its keys go to the remaining nodes, and no other keys move.
   * @returns whether the node was on the ring
   */
  removeNode(node: RingMember | string): boolean {
    const { id } = memberOf(node)
    const at = this.#members.findIndex((member) => member.id === id)
    if (at < 0) return false
    const others = (_: unknown, i: number): boolean => i !== at
    this.#set(this.#members.filter(others), this.#places.filter(others))
    return true
  }

  /** The id of the node that owns the key; undefined if the ring is empty. */
  getNode(key: string): string | undefined {
    if (this.#points.length === 0) return undefined
    const owner = this.#owners[this.#firstAtOrAfter(this.#hash(key))] as number
    return (this.#members[owner] as RingMember).id
  }

  /** An alias of `owners`. Returns the node that `getNode` returns, followed by the nodes for further copies. */
  getNodes(key: string, count: number): string[] {
    return this.owners(key, count)
  }

  /**
   * Returns the ids of the first `count` owners of a key, from distinct zones where possible. The list is shorter if
   * the ring has fewer than `count` members.
   */
  owners(key: string, count = 1): string[] {
    checkCount(count)
    const order = this.walk(key)
    const wanted = Math.min(count, order.length)
    const chosen: number[] = []
    const zones = new Set<string>()
    for (const distinct of [true, false]) {
      for (const member of order) {
        if (chosen.length === wanted) break
        const zone = this.#zones[member] as string
        if (chosen.includes(member) || (distinct && zones.has(zone))) continue
        chosen.push(member)
        zones.add(zone)
      }
    }
    return chosen.map((member) => (this.members[member] as RingMember).id)
  }

  /**
   * Returns the owners of each key, with the primary first. As far as zones allow, no member gets more than
   * `loadFactor` times its fair share of the copies or of the primaries.
   * @param keys at most 65,536 keys
   */
  place(keys: readonly string[], count: number): string[][] {
    if (!Array.isArray(keys)) throw invalidArgument('the keys to place must be an array')
    checkCount(count)
    demand(keys.length <= 65_536, `${keys.length} keys to place; 65,536 at most`)
    const placed = placeBounded(this, keys, count)
    return placed.map((members) => members.map((member) => (this.members[member] as RingMember).id))
  }

  /** Returns the indexes of all members in ring order, starting at the key's position. */
  walk(key: string): number[] {
    const points = this.#points
    const order: number[] = []
    if (points.length === 0) return order
    const seen = new Uint8Array(this.members.length)
    const start = this.#firstAtOrAfter(this.#hash(key))
    for (let i = 0; i < points.length && order.length < seen.length; i++) {
      const owner = this.#owners[(start + i) % points.length] as number
      if (seen[owner] === 1) continue
      seen[owner] = 1
      order.push(owner)
    }
    return order
  }

  #placesOf(member: RingMember): number[] {
    const weight = member.weight ?? 1
    demand(
      weight > 0 && weight <= 1000,
      `the weight of ${member.id} is ${weight}; use a number above 0, 1000 at most`,
    )
    const count = Math.max(1, Math.round(this.#virtualNodes * weight))
    return Array.from({ length: count }, (_, i) => this.#hash(`${member.id}#${i}`))
  }

  #set(members: readonly RingMember[], places: readonly (readonly number[])[]): void {
    const points = places.flatMap((list, owner) => list.map((place) => [place, owner] as const))
    // Ties between points at the same position go to the member that is listed first, so the result does not depend on
    // the sort algorithm.
    points.sort((a, b) => a[0] - b[0] || a[1] - b[1])
    this.#points = Float64Array.from(points, ([place]) => place)
    this.#owners = Uint32Array.from(points, ([, owner]) => owner)
    this.#members = members
    this.#places = places
    this.#zones = members.map(zoneOf)
  }

  #firstAtOrAfter(place: number): number {
    const points = this.#points
    let low = 0
    let high = points.length
    while (low < high) {
      const middle = (low + high) >> 1
      if ((points[middle] as number) < place) low = middle + 1
      else high = middle
    }
    return low % points.length
  }
}

function memberOf(node: RingMember | string, weight?: number): RingMember {
  const member: RingMember = typeof node === 'string' ? { id: node } : node
  demand(
    typeof member?.id === 'string' && member.id !== '',
    "a node of a ring must be an id, such as 'cache-1:7401', or an object with id, weight and zone",
  )
  refuseUnknown(member, ['id', 'weight', 'zone'], 'a node of a ring')
  return weight === undefined ? member : { ...member, weight }
}

function sha256Place(text: string): number {
  if (typeof text !== 'string' && !ArrayBuffer.isView(text))
    throw invalidArgument(`the key is ${shown(text)}; give a string`)
  return Number.parseInt(digestOf('sha256', text, 'hex').slice(0, PLACE_DIGITS), 16)
}

function checkCount(count: number | string): void {
  numberIn(typeof count === 'string' ? Number(count) : count, 'count', 0)
}

function demand(condition: boolean, problem: string): void {
  if (!condition) throw new CacheError('CONFIGURATION', problem)
}
