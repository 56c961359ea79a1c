/**
 * Remembers the IP addresses from which peers have just connected, so that this node can dial them back without DNS. A
 * pod that returns at a new IP address would otherwise stay unreachable until the DNS caches of its peers expire.
 *
 * An address is used only if the peer has authenticated, and both ends see the same address, which rules out NAT and
 * proxies. The certificate is still checked against the peer's name. Once an address fails or is a minute old, the name
 * is dialled again.
 *
 * Nodes pass on the addresses that they have proven, because two nodes that have both moved cannot dial each other.
 */

import type { KnownIp, PeerHello } from '../wire/peers/peer-frames.ts'

/** Longer than DNS caches in a cluster usually keep an answer. */
const VALID_MS = 60_000

export interface PeerIp {
  readonly ip: string
  readonly incarnation: string
  readonly untilMs: number
  /** An address is `proven` once a node has answered there. */
  state: 'untried' | 'proven' | 'failed'
}

export class PeerIps {
  readonly #clock: { monotonicMs(): number }
  /** The entries by the advertised address of their peer. */
  readonly #entries = new Map<string, PeerIp>()

  constructor(clock: { monotonicMs(): number }) {
    this.#clock = clock
  }

  /** @param remoteAddress the `host:port` from which the peer's stream has arrived */
  learn({ address, incarnation, ipAddresses, knownIps = [] }: PeerHello, remoteAddress: string): void {
    const ip = remoteAddress.replace(/:\d+$/, '').replace(/^::ffff:/, '')
    if (!ipAddresses?.includes(ip)) return
    if (this.#entries.get(address)?.incarnation !== incarnation) this.#add({ address, incarnation, ip })
    for (const known of knownIps) if (!this.#entries.has(known.address)) this.#add(known)
  }

  /** Returns the proven addresses of the peers other than the one at `exceptAddress`, with the newest last. */
  proven(exceptAddress: string): KnownIp[] {
    return [...this.#entries].flatMap(([address, { incarnation, ip, state }]) =>
      state === 'proven' && address !== exceptAddress ? { address, incarnation, ip } : [],
    )
  }

  /** Returns the IP address to dial instead of the name in `address`, if there is one. */
  of(address: string): PeerIp | undefined {
    const entry = this.#entries.get(address)
    return entry?.state === 'failed' || this.#clock.monotonicMs() >= (entry?.untilMs ?? 0) ? undefined : entry
  }

  /** Drops the old entries. Call it periodically. */
  sweep(): void {
    for (const [address, { untilMs }] of this.#entries)
      if (this.#clock.monotonicMs() >= untilMs) this.#entries.delete(address)
  }

  #add({ address, incarnation, ip }: KnownIp): void {
    this.#entries.delete(address)
    this.#entries.set(address, {
      ip,
      incarnation,
      untilMs: this.#clock.monotonicMs() + VALID_MS,
      state: 'untried',
    })
  }
}
