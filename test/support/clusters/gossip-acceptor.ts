/**
 * Accepts a gossip stream for a test process that runs only gossip. In a real node, `PeerSession` accepts these
 * streams.
 */

import { ByteReader } from '../../../src/kernel/bytes.ts'
import { toCacheError } from '../../../src/kernel/errors.ts'
import type { Gossip } from '../../../src/membership/gossip.ts'
import { encodeError } from '../../../src/wire/handshake.ts'
import { decodePeerHello } from '../../../src/wire/peers/peer-frames.ts'
import type { FrameHandler, FrameStream } from '../../../src/wire/transport.ts'

export function acceptGossip(gossip: Gossip, stream: FrameStream): FrameHandler {
  let adopted: FrameHandler | undefined
  let isRefused = false
  return {
    frame(body) {
      if (isRefused) return
      try {
        if (adopted === undefined) adopted = gossip.adopt(stream, decodePeerHello(new ByteReader(body, 1)))
        else adopted.frame(body)
      } catch (error) {
        isRefused = true
        const { code, message } = toCacheError(error)
        stream.send(encodeError(code, message))
        stream.close()
      }
    },
    drained() {},
    closed(error) {
      adopted?.closed(error)
    },
  }
}
