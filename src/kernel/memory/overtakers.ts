/**
 * Chooses the connections that may pass the queue of the budget (connection-budget.ts) while stalled ones hold it.
 *
 * The queue of a paused crowd moves only as its members are cancelled. Two waiting connections are probably not part of
 * the crowd: the newest one, and the one that has made most progress since the budget became congested.
 *
 * Invariants:
 * - An overtaker grows only while all connections hold less than one floor more than their least total since memory
 *   became short in this stall. That total counts as at least one floor.
 * - The right to overtake ends soon after the stall, so that overtakers cannot starve the queue.
 */

/** After a round of cancellations, it takes a few checks until the next paused connections count as stalled. */
const CHECKS_AFTER_STALL = 5

export class Overtakers<Connection> {
  readonly #floorBytes: number
  readonly #totalBytes: () => number
  readonly #chosen = new Set<Connection>()
  /** How often each connection has given bytes back during this congestion. */
  readonly #progressCounts = new Map<Connection, number>()
  #checksWithoutStall = 0
  #leastBytes = Number.POSITIVE_INFINITY

  constructor(floorBytes: number, totalBytes: () => number) {
    this.#floorBytes = floorBytes
    this.#totalBytes = totalBytes
  }

  admits(connection: Connection): boolean {
    return this.#chosen.has(connection) && this.#hasRoom
  }

  noteProgress(connection: Connection): void {
    this.#progressCounts.set(connection, this.#progressOf(connection) + 1)
  }

  /**
   * Lets up to two connections overtake. Each check that finds a stall calls this method.
   * @param waiting in the order of arrival
   */
  choose(waiting: readonly Connection[], proceed: (connection: Connection) => void): void {
    this.#checksWithoutStall = 0
    this.#leastBytes = Math.min(this.#leastBytes, this.#totalBytes())
    const newest = waiting.at(-1)
    if (newest === undefined) return
    let busiest: Connection = newest
    for (const one of waiting) if (this.#progressOf(one) > this.#progressOf(busiest)) busiest = one
    for (const one of new Set([busiest, newest])) {
      if (!this.#hasRoom) return
      this.#chosen.add(one)
      proceed(one)
    }
  }

  /** Called by each check that finds memory not short. Nobody needs to overtake then, and the total may still grow. */
  noteSpareMemory(): void {
    this.#endStall()
  }

  noteNoStall(): void {
    if (++this.#checksWithoutStall > CHECKS_AFTER_STALL) this.#endStall()
  }

  forget(connection: Connection): void {
    this.#chosen.delete(connection)
    this.#progressCounts.delete(connection)
  }

  /** Called when the congestion has ended. */
  clear(): void {
    this.#endStall()
    this.#progressCounts.clear()
  }

  #endStall(): void {
    this.#chosen.clear()
    this.#leastBytes = Number.POSITIVE_INFINITY
  }

  get #hasRoom(): boolean {
    return this.#totalBytes() < Math.max(this.#floorBytes, this.#leastBytes) + this.#floorBytes
  }

  #progressOf(connection: Connection): number {
    return this.#progressCounts.get(connection) ?? 0
  }
}
