/**
 * Brings the load of each ring member close to its fair share, with few moves. Keys move from overloaded to underloaded
 * members, either directly or along the shortest chain of members. The chain is found breadth first, like an augmenting
 * path in a flow network.
 */

/** The operations with which `level` finds and moves keys between members. */
export interface Movable {
  /**
   * Finds keys that the member `from` could hand to other members. Element `i` of the result is a key that member `i`
   * could take, or undefined.
   * @param wanted flags the members to consider as recipients
   * @param best flags the preferred recipients. The search may stop once it finds a key for such a member.
   */
  moves(from: number, wanted: readonly boolean[], best: readonly boolean[]): readonly (number | undefined)[]
  move(key: number, from: number, to: number): void
}

/**
 * Returns the acceptable range of loads around a fair share. A `factor` of 1.05 allows 5 % in each direction. The range
 * always includes the share rounded down and the share rounded up.
 */
export function boundsOf(share: number, factor: number): { readonly low: number; readonly high: number } {
  const exact = Math.round(share * 1e6) / 1e6
  return {
    low: Math.min(Math.floor(exact), Math.ceil(exact * (2 - factor))),
    high: Math.max(Math.ceil(exact), Math.floor(exact * factor)),
  }
}

/**
 * Moves keys between members until every member's load is within its bounds, or no move can improve the balance.
 * @param loads the load of each member, which is updated in place
 */
export function level(
  loads: number[],
  shares: readonly number[],
  factor: number,
  movable: Movable,
  movesMax: number,
): void {
  const bounds = shares.map((share) => boundsOf(share, factor))
  const excess = (i: number): number => (loads[i] as number) - (shares[i] as number)
  const relative = (i: number): number => excess(i) / Math.max(1, shares[i] as number)
  const isOver = (i: number): boolean => (loads[i] as number) > (bounds[i]?.high as number)
  const isUnder = (i: number): boolean => (loads[i] as number) < (bounds[i]?.low as number)
  const all = loads.map((_, i) => i)
  const stuckOver = new Set<number>()
  const stuckUnder = new Set<number>()
  for (let moved = 0; moved < movesMax;) {
    const over = maxBy(all, (i) => (isOver(i) && !stuckOver.has(i) ? relative(i) : undefined))
    if (over !== undefined) {
      // A key is preferably moved to a member that is below its fair share, and otherwise to any member below its upper
      // bound.
      const path =
        findPath(over, (i) => excess(i) <= -0.5, all.length, movable) ??
        findPath(over, (i) => (loads[i] as number) < (bounds[i]?.high as number), all.length, movable)
      if (path === undefined) stuckOver.add(over)
      else moved += applyMoves(path, over, loads, movable)
      continue
    }
    const under = maxBy(all, (i) => (isUnder(i) && !stuckUnder.has(i) ? -relative(i) : undefined))
    if (under === undefined) return
    const givers = all
      .filter((i) => (loads[i] as number) > (bounds[i]?.low as number))
      .sort((x, y) => relative(y) - relative(x))
    let found = false
    for (const giver of givers) {
      const path = findPath(giver, (i) => i === under, all.length, movable)
      if (path === undefined) continue
      moved += applyMoves(path, giver, loads, movable)
      found = true
      break
    }
    if (!found) stuckUnder.add(under)
  }
}

/** Returns the first member with the highest `measure`, or undefined if `measure` is undefined for every member. */
function maxBy(
  members: readonly number[],
  measure: (member: number) => number | undefined,
): number | undefined {
  let best: number | undefined
  let highest = Number.NEGATIVE_INFINITY
  for (const member of members) {
    const value = measure(member)
    if (value === undefined || value <= highest) continue
    best = member
    highest = value
  }
  return best
}

type Step = readonly [key: number, from: number, to: number]

/** Finds the shortest chain of moves from the member `start` to any member for which `ends` is true. */
function findPath(
  start: number,
  ends: (member: number) => boolean,
  members: number,
  movable: Movable,
): Step[] | undefined {
  const best = Array.from({ length: members }, (_, i) => i !== start && ends(i))
  if (!best.includes(true)) return undefined
  // A direct move is tried first, because a chain of moves is rarely needed.
  for (const [to, key] of movable.moves(start, best, best).entries())
    if (key !== undefined) return [[key, start, to]]
  const unseen = best.map((_, i) => i !== start)
  const via = new Map<number, Step>()
  const queue = [start]
  for (let from = queue.shift(); from !== undefined; from = queue.shift()) {
    const moves = movable.moves(from, unseen, best)
    for (const [to, key] of moves.entries()) {
      if (key === undefined || unseen[to] !== true) continue
      unseen[to] = false
      via.set(to, [key, from, to])
      queue.push(to)
    }
    const end = best.findIndex((isBest, i) => isBest && via.has(i))
    if (end < 0) continue
    const path: Step[] = []
    for (let step = via.get(end); step !== undefined; step = via.get(step[1])) path.unshift(step)
    return path
  }
  return undefined
}

/** Performs the moves of `path` and updates `loads`. @returns the number of moves */
function applyMoves(path: readonly Step[], start: number, loads: number[], movable: Movable): number {
  for (const [key, from, to] of path) movable.move(key, from, to)
  const end = (path.at(-1) as Step)[2]
  loads[start] = (loads[start] as number) - 1
  loads[end] = (loads[end] as number) + 1
  return path.length
}
