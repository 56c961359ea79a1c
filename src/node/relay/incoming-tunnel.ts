/**
 * One tunnel at its target, after the relay has proved that it is a node. The relay first states the address of its
 * caller. The connection inside the tunnel is then served like any other, so it has to bring its own credentials.
 */

import { ByteReader } from '../../kernel/bytes.ts'
import { FrameType, unexpectedFrame } from '../../wire/frames.ts'
import type { AcceptTunnel, FrameHandler, FrameStream } from '../../wire/transport.ts'
import { decodeTunnelCaller } from '../../wire/tunnel.ts'

/** @param relay the id of the node that has opened the stream */
export function incomingTunnel(stream: FrameStream, relay: string, accept: AcceptTunnel): FrameHandler {
  let connection: FrameHandler | undefined
  return {
    frame(body: Uint8Array): void {
      if (connection !== undefined) {
        connection.frame(body)
        return
      }
      if (body[0] !== FrameType.tunnelCaller) throw unexpectedFrame(body[0], 'before TUNNEL_CALLER')
      const address = decodeTunnelCaller(new ByteReader(body, 1))
      stream.countAs?.(0)
      connection = accept(stream, { address, relay })
    },
    drained: () => connection?.drained(),
    closed: (error) => connection?.closed(error),
  }
}
