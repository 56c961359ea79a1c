/**
 * One tunnel at its target, after the relay has proved that it is a node. The relay first states the address of its
 * caller. The connection inside the tunnel is then served like any other, so it has to bring its own credentials.
 * If the relay names another target, this node is its second relay.
 */

import { ByteReader } from '../../kernel/bytes.ts'
import type { ConnectionBudget } from '../../kernel/memory/connection-budget.ts'
import type { RelayedCaller, Tunnel } from '../../server/relay-port.ts'
import { FrameType, unexpectedFrame } from '../../wire/frames.ts'
import type { AcceptTunnel, FrameHandler, FrameStream } from '../../wire/transport.ts'
import { decodeTunnelCaller } from '../../wire/tunnel.ts'

/** Passes a tunnel on to another member. @throws CacheError UNAVAILABLE */
export type PassTunnel = (nodeId: string, caller: RelayedCaller) => Tunnel

/** @param relay the id of the node that has opened the stream */
export function incomingTunnel(
  stream: FrameStream,
  relay: string,
  accept: AcceptTunnel,
  pass: PassTunnel,
  connections: ConnectionBudget,
): FrameHandler {
  let connection: FrameHandler | undefined
  return {
    frame(body: Uint8Array): void {
      if (connection !== undefined) {
        connection.frame(body)
        return
      }
      if (body[0] !== FrameType.tunnelCaller) throw unexpectedFrame(body[0], 'before TUNNEL_CALLER')
      const { address, nextNodeId } = decodeTunnelCaller(new ByteReader(body, 1))
      const share = connections.open(address)
      stream.limitBy?.(share)
      if (nextNodeId === undefined) {
        stream.countAs?.(0)
        connection = accept(stream, { address, relay, share })
        return
      }
      const end = (): void => {
        stream.close()
        tunnel.close()
      }
      const tunnel = pass(nextNodeId, { stream, share, address, opened: () => {}, end })
      connection = {
        frame: (data) => tunnel.frame(data),
        drained: () => tunnel.drained(),
        closed: () => tunnel.close(),
      }
    },
    drained: () => connection?.drained(),
    closed: (error) => connection?.closed(error),
  }
}
