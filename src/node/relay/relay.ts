/**
 * Relays the connections of clients to members of this cluster that the clients cannot reach themselves
 * (docs/internals/decisions/0045-relays.md). A tunnel may also lead to this node itself, because a client behind a load
 * balancer cannot choose its relay.
 *
 * Invariants:
 * - A caller names its target by id. The address comes from the topology, so a tunnel leads only to a member.
 * - A tunnel is dialled only after its target has said that it supports tunnels and has time.
 * - A tunnel has at most two relays.
 * - The number of tunnels is bounded by the limit on client streams, towards which each counts twice.
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { PeerStreamPorts } from '../../membership/peer-stream.ts'
import type { FamilyBuilder } from '../../observability/metric-families.ts'
import type { RelayedCaller, RelayPort, Tunnel } from '../../server/relay-port.ts'
import type { NodeRecord } from '../../topology/topology.ts'
import type { AcceptTunnel } from '../../wire/transport.ts'
import { encodeTunnelOpen, type Sighting, type Target } from '../../wire/tunnel.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'
import type { PassTunnel } from './incoming-tunnel.ts'
import { ReachChecks, type Way } from './reach-checks.ts'
import { RelayedTunnel, type TunnelPorts } from './relayed-tunnel.ts'

export interface RelayPorts extends PeerStreamPorts {
  readonly acceptTunnel?: AcceptTunnel
  /** Whether new connections to this node have to wait, or would be refused. */
  isBusy(): boolean
}

/**
 * The most tunnels to one node that are dialled at a time. Until its handshake has ended, a tunnel takes one of the
 * streams that the target reserves for other nodes.
 */
const DIALLING_MAX = 4

export class Relay implements RelayPort, NodeModule {
  readonly #node: NodeContext
  readonly #acceptTunnel: AcceptTunnel | undefined
  readonly #checks: ReachChecks
  readonly #tunnelPorts: TunnelPorts
  readonly #tunnels = new Set<RelayedTunnel>()
  /** The tunnels whose target has answered, but which are not open yet, in the order of their arrival. */
  readonly #opening = new Set<RelayedTunnel>()

  constructor(node: NodeContext, ports: RelayPorts) {
    this.#node = node
    this.#acceptTunnel = ports.acceptTunnel
    this.#checks = new ReachChecks(node, ports.acceptTunnel && ports.isBusy)
    this.#tunnelPorts = {
      ...ports,
      identity: node.control.identity,
      writer: new ByteWriter(64),
      passedOnTimeouts: new Map(),
      changed: (tunnel) => this.#onChange(tunnel),
    }
  }

  isSelf({ clusterId, nodeId }: Target): boolean {
    return nodeId === this.#node.options.nodeId && clusterId === this.#node.control.topology?.clusterId
  }

  async locate(target: Target): Promise<Sighting> {
    const member = this.#checks.memberOf(target)
    return member === undefined ? { reach: 'silent', roundTripMs: 0 } : this.#checks.find(member)
  }

  open(target: Target, caller: RelayedCaller): Tunnel {
    const { nodeId } = this.#node.options
    const member = this.#requireMember(target)
    caller.stream.widen?.('relay')
    if (member.nodeId === nodeId && this.#acceptTunnel !== undefined)
      return openToSelf(this.#acceptTunnel, nodeId, caller)
    return this.#openTo(member, caller, this.#checks.find(member))
  }

  /** Serves as the second relay of a tunnel, which no third one follows. */
  readonly pass: PassTunnel = (nodeId, caller) => {
    const member = this.#requireMember({ clusterId: this.#node.control.topology?.clusterId ?? '', nodeId })
    return this.#openTo(member, caller, this.#checks.check(member))
  }

  /** The node id of the second relay of each tunnel that has one, for tests. */
  get secondRelays(): string[] {
    return [...this.#tunnels].flatMap(({ secondRelay }) => secondRelay?.nodeId ?? [])
  }

  metrics(families: FamilyBuilder): void {
    const relayed = this.#node.clients().filter(({ relay }) => relay !== '')
    families.set('ringcache_relayed_clients', new Set(relayed.map(({ id }) => id)).size)
    families.set('ringcache_relay_tunnels', this.#tunnels.size)
  }

  #requireMember(target: Target): NodeRecord {
    const member = this.#checks.memberOf(target)
    if (member !== undefined) return member
    throw new CacheError(
      'UNAVAILABLE',
      `${this.#node.options.nodeId} relays only to running members of its own cluster`,
    )
  }

  #openTo(member: NodeRecord, caller: RelayedCaller, way: Promise<Way>): Tunnel {
    const { nodeId } = this.#node.options
    caller.stream.countAs?.(2)
    const tunnel = new RelayedTunnel(caller, member, this.#tunnelPorts)
    this.#tunnels.add(tunnel)
    void way.then(({ reach, secondRelay }) => {
      tunnel.secondRelay = secondRelay
      if (reach === 'reached') this.#opening.add(tunnel)
      else {
        const why = reach === 'silent' ? 'is busy or does not answer' : 'accepts no relayed connections'
        tunnel.fail(new CacheError('UNAVAILABLE', `${nodeId} cannot relay to ${member.nodeId}, which ${why}`))
      }
      this.#onChange(tunnel)
    })
    return tunnel
  }

  /** Forgets a closed tunnel, and lets the next waiting tunnels to its target dial. */
  #onChange(changed: RelayedTunnel): void {
    if (changed.state === 'closed') this.#tunnels.delete(changed)
    if (changed.state === 'closed' || changed.state === 'open') this.#opening.delete(changed)
    const next = [...this.#opening].filter(({ target }) => target.nodeId === changed.target.nodeId)
    for (const tunnel of next.slice(0, DIALLING_MAX)) if (tunnel.state === 'waiting') tunnel.dial()
  }
}

function openToSelf(acceptTunnel: AcceptTunnel, nodeId: string, caller: RelayedCaller): Tunnel {
  const { stream, share, address } = caller
  stream.countAs?.(0)
  stream.send(encodeTunnelOpen())
  caller.opened()
  const handler = acceptTunnel(stream, { address, relay: nodeId, share })
  return {
    frame: (body) => handler.frame(body),
    drained: () => handler.drained(),
    close: () => handler.closed(undefined),
  }
}
