/**
 * Tracks each caller's use of a resource that all callers of a node share, such as the node's streams.
 *
 * A single caller may use all of `max`, because a whole data centre may be behind one address. An additional quarter of
 * `max` is reserved for small callers, so a caller that takes everything does not lock the other callers out.
 *
 * Invariant: a caller that uses less than a sixteenth of `max` is refused only while other small callers have used up
 * the reserve.
 */

const RESERVE = 1 / 4
const SMALL_CALLER_SHARE = 1 / 16

export class Shares {
  readonly max: number
  #used = 0
  readonly #byCaller = new Map<string, number>()

  constructor(max: number) {
    this.max = max
  }

  get used(): number {
    return this.#used
  }

  of(caller: string): number {
    return this.#byCaller.get(caller) ?? 0
  }

  /** Returns whether the caller may use `amount` more of the resource. */
  allows(caller: string, amount = 1): boolean {
    const after = this.#used + amount
    if (after <= this.max) return true
    return (
      after <= this.max * (1 + RESERVE) &&
      this.of(caller) + amount <= Math.max(1, this.max * SMALL_CALLER_SHARE)
    )
  }

  /** Adds `amount` to the caller's usage if the limits allow it, and returns whether they did. */
  take(caller: string, amount = 1): boolean {
    if (!this.allows(caller, amount)) return false
    this.add(caller, amount)
    return true
  }

  /** Adds `amount` to the caller's usage without checking the limits. A negative amount reduces the usage. */
  add(caller: string, amount: number): void {
    this.#used += amount
    const left = this.of(caller) + amount
    if (left === 0) this.#byCaller.delete(caller)
    else this.#byCaller.set(caller, left)
  }
}

/**
 * Identifies a caller by the host in its connection's `host:port` address. An IPv6 host is reduced to its /64 network,
 * because one machine can use any address in that network.
 */
export function callerOf(address: string): string {
  const host = address.replace(/:\d*$/, '').replace(/^\[|\]$/g, '')
  const mapped = /^::ffff:(\d+\.\d+\.\d+\.\d+)$/i.exec(host)?.[1]
  if (mapped !== undefined) return mapped
  if (!host.includes(':')) return host
  const [head = '', tail] = host.toLowerCase().replace(/%.*$/, '').split('::', 2)
  const before = head === '' ? [] : head.split(':')
  const after = tail === undefined || tail === '' ? [] : tail.split(':')
  const zeros = tail === undefined ? 0 : Math.max(0, 8 - before.length - after.length)
  const groups = [...before, ...new Array<string>(zeros).fill('0'), ...after]
  return `${groups.slice(0, 4).join(':')}::/64`
}
