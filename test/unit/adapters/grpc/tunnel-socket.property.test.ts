import { randomBytes } from 'node:crypto'
import { setImmediate as nextTurn } from 'node:timers/promises'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { TunnelSocket } from '../../../../src/adapters/grpc/tunnel-socket.ts'
import { openFrame } from '../../../../src/wire/frames.ts'
import type { FrameStream } from '../../../../src/wire/transport.ts'
import { tunnelDataOf } from '../../../../src/wire/tunnel.ts'

const KIB = 1024
const NOISE = randomBytes(4096 * KIB)

/** A tunnel whose queue is emptied only by `drain`. */
function slowTunnel(onSend = () => {}) {
  const received: Buffer[] = []
  const tunnel = {
    copies: true,
    queuedBytes: 0,
    isNetwork: true,
    awaitDrain() {},
    close() {},
    send(message: Uint8Array) {
      received.push(Buffer.from(tunnelDataOf(openFrame(message, 0, message.length))))
      tunnel.queuedBytes += message.length
      onSend()
      return true
    },
  }
  const socket = new TunnelSocket(tunnel as unknown as FrameStream, '127.0.0.1:1')
  const drain = () => {
    tunnel.queuedBytes = 0
    socket.handler.drained()
  }
  return { tunnel, socket, received, drain }
}

it('delivers all writes in order, and queues less than 200 KiB for a slow reader', async () => {
  const step = fc.oneof(fc.nat(20), fc.nat(400 * KIB), fc.constant('drain'))
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 10 }), async (steps) => {
      const { tunnel, socket, received, drain } = slowTunnel(() =>
        expect(tunnel.queuedBytes).toBeLessThan(200 * KIB),
      )
      let written = 0
      for (const bytes of steps) {
        if (bytes === 'drain') drain()
        else {
          socket.write(NOISE.subarray(written, written + bytes))
          written += bytes
        }
      }
      for (await nextTurn(); socket.writableLength > 0; await nextTurn()) drain()
      expect(Buffer.concat(received).equals(NOISE.subarray(0, written))).toBe(true)
      expect(socket.bytesWritten).toBe(written)
    }),
  )
})

it("copies a write from the shared write buffer before the tunnel's own socket overwrites it", () => {
  const shared = Buffer.from(NOISE.subarray(0, 64 * KIB))
  const { socket, received } = slowTunnel(() => shared.fill(0))
  socket.write(shared)
  expect(Buffer.concat(received).equals(NOISE.subarray(0, 64 * KIB))).toBe(true)
})

it('completes a partly sent write when it is destroyed, and sends no more', async () => {
  const { socket, received, drain } = slowTunnel()
  const completed = new Promise((resolve) => socket.write(NOISE, resolve))
  const frames = received.length
  socket.destroy()
  await completed
  drain()
  expect(received).toHaveLength(frames)
})
