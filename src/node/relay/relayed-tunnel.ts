/**
 * One tunnel at its relay: joins the stream of an authenticated caller with a stream to the target, and copies
 * TUNNEL_DATA between the two (wire/tunnel.ts).
 *
 * While one stream has a full queue, the other is paused. A tunnel therefore holds at most one flow-control window and
 * one queue for each direction, which count towards the caller's share of the budget for connections. When one stream ends, so does the other.
 */

import type { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { type PeerIdentity, PeerStream, type PeerStreamPorts } from '../../membership/peer-stream.ts'
import type { RelayedCaller, Tunnel } from '../../server/relay-port.ts'
import type { NodeRecord } from '../../topology/topology.ts'
import { FrameType } from '../../wire/frames.ts'
import type { FrameStream } from '../../wire/transport.ts'
import { encodeTunnelCaller, encodeTunnelOpen, sendTunnelData, tunnelDataOf } from '../../wire/tunnel.ts'

export interface TunnelPorts extends PeerStreamPorts {
  readonly identity: PeerIdentity
  /** The buffer in which all tunnels of the node build their frames. */
  readonly writer: ByteWriter
  /** Called when the tunnel has opened, and when it has closed. */
  changed(tunnel: RelayedTunnel): void
}

export class RelayedTunnel implements Tunnel {
  readonly target: NodeRecord
  /** A tunnel is `waiting` until the relay lets it dial. */
  state: 'waiting' | 'dialling' | 'open' | 'closed' = 'waiting'
  /** The member that passes the tunnel on, if this node does not reach the target. Set it before `dial`. */
  secondRelay: NodeRecord | undefined
  readonly #caller: RelayedCaller
  readonly #ports: TunnelPorts
  readonly #peer: PeerStream

  constructor(caller: RelayedCaller, target: NodeRecord, ports: TunnelPorts) {
    this.target = target
    this.#caller = caller
    this.#ports = ports
    this.#peer = new PeerStream(target, ports.identity, { lane: 'relay' }, ports, {
      opened: (_peer, stream) => {
        stream.limitBy?.(caller.share)
        stream.send(encodeTunnelCaller(caller.address, this.secondRelay && target.nodeId))
        if (this.secondRelay === undefined) this.#onOpened()
      },
      received: (body, stream) => {
        if (this.state === 'dialling' && body[0] === FrameType.tunnelOpen) this.#onOpened()
        else this.#copy(body, stream, caller.stream)
      },
      drained: () => caller.stream.resume(),
      lost: (error) =>
        this.fail(
          error && new CacheError('UNAVAILABLE', `the stream to ${target.nodeId} ended: ${error.message}`),
        ),
    })
  }

  dial(): void {
    this.state = 'dialling'
    this.#peer.target = this.secondRelay ?? this.target
    this.#peer.start()
  }

  frame(body: Uint8Array): void {
    const { stream } = this.#peer
    if (stream === undefined || this.state !== 'open')
      throw new CacheError('PROTOCOL_ERROR', 'a frame arrived before TUNNEL_OPEN')
    this.#copy(body, this.#caller.stream, stream)
  }

  drained(): void {
    this.#peer.stream?.resume()
  }

  /** Ends the caller's stream, with the reason if there is one. */
  fail(error: CacheError | undefined): void {
    if (this.state !== 'closed') this.#caller.end(error)
  }

  close(): void {
    this.state = 'closed'
    this.#peer.close()
    this.#ports.changed(this)
  }

  #onOpened(): void {
    this.state = 'open'
    this.#caller.stream.send(encodeTunnelOpen())
    this.#caller.opened()
    this.#ports.changed(this)
  }

  #copy(body: Uint8Array, from: FrameStream, to: FrameStream): void {
    if (!sendTunnelData(to, this.#ports.writer, tunnelDataOf(body))) from.pause()
  }
}
