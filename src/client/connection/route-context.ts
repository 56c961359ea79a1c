/** What the route of one connection (route.ts) needs from the rest of its client. */

import type { Sighting, Target } from '../../wire/tunnel.ts'

/** What a possible relay has said about the node. */
export interface Answer extends Sighting {
  readonly relayAddress: string
  readonly askedMs: number
  /** How long the client's connection to the relay took to open. */
  readonly handshakeMs: number
}

/** Which nodes to ask, by the addresses at which the client reaches them. */
export interface RelayChoice {
  /** The node to ask alone, if it is still usable. */
  readonly preferred: string | undefined
  /** The nodes to ask only if there are no others. */
  readonly avoided: ReadonlySet<string>
  readonly count: number
}

/** A given address that no node advertises, and through which the client can open tunnels (tunnel-search.ts). */
export interface Entrance {
  readonly address: string
  readonly token: string
  /** How long a connection to the address takes to open. */
  readonly handshakeMs: number
  /** Whether the client has needed a tunnel before. Otherwise the advertised addresses may only be slow. */
  readonly isNeeded: boolean
}

export interface RouteContext {
  /** The address to dial without a relay. */
  address(): string
  /** Whether the client knows the connection's address only from the topology, and may be outside its network. */
  isAdvertised(): boolean
  /** Returns one of the client's entrances, unless it reaches an advertised address. */
  entrance(): Entrance | undefined
  /** Returns the entrance with this address, if it is one. */
  entranceAt(address: string | undefined): Entrance | undefined
  /** How long the client's connection to this relay took to open. */
  handshakeMsOf(relayAddress: string): number
  /** A stream through a relay is ready. */
  onRelayed(): void
  /** The node of the connection and its advertised address. Undefined unless the topology lists the node as running. */
  target(): (Target & { readonly address: string }) | undefined
  /** Whether the client reaches any node that can relay. */
  canAsk(): boolean
  /** Asks some of these nodes about the target. An answer may never come. */
  ask(target: Target, choice: RelayChoice, answered: (answer: Answer) => void): void
  /** Whether the application is making calls, which a delay would affect. */
  hasRecentCalls(): boolean
  /** The relay of the node's operations stream, which its bulk stream tries first. */
  inheritedRelay(): string | undefined
  /** Whether the process on the open stream has shown that it belongs to the client's cluster. */
  isIdentified(): boolean
  /** Whether the client reaches the node without a relay at another of its addresses. */
  hasDirectLink(nodeId: string): boolean
  warn(message: string): void
}
