/**
 * Tests that a slow link which keeps delivering bytes is never mistaken for a dead link. The link and the clocks are
 * virtual.
 */

import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { setImmediate as turn } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { GrpcDialer } from '../../src/adapters/grpc/client/dialer.ts'
import { GrpcServer } from '../../src/adapters/grpc/server/server.ts'
import { PATIENT } from '../support/runner/patience.ts'
import { frame, Recorder } from './transport.contract.ts'

const PORT = 24_330
const STEP_MS = 250
const VALUE_BYTES = 900_000

/**
 * Opens a connection with ringcache's own HTTP/2 framing through a relay. The relay forwards bytes only when the test
 * calls `step`.
 */
async function linked() {
  const far = new Recorder()
  const server = await GrpcServer.listen(`127.0.0.1:${PORT}`, {
    accept: (_, stream) => {
      stream.widen?.('operations')
      return Object.assign(far, { stream })
    },
    streamsMax: { cache: 1, cluster: 1 },
  })
  const directions: { to: Socket; waiting: Buffer }[] = []
  const relay = createServer((inner) => {
    const outer = connect(PORT, '127.0.0.1')
    for (const [from, to] of [
      [inner, outer],
      [outer, inner],
    ] as const) {
      const direction = { to, waiting: Buffer.alloc(0) }
      directions.push(direction)
      from.setNoDelay().on('error', () => {})
      from.on('data', (bytes: Buffer) => {
        direction.waiting = Buffer.concat([direction.waiting, bytes])
      })
      from.on('close', () => to.destroy())
    }
  }).listen(PORT + 1, '127.0.0.1')
  await once(relay, 'listening')
  const dialer = new GrpcDialer(undefined, true)
  onTestFinished(async () => {
    dialer.close()
    vi.useRealTimers()
    relay.close()
    await server.close(0)
  })
  vi.useFakeTimers({
    toFake: ['setTimeout', 'clearTimeout', 'setInterval', 'clearInterval', 'performance', 'Date'],
  })
  const carry = async (bytes: number): Promise<void> => {
    for (const direction of directions) {
      if (direction.waiting.length > 0 && bytes > 0) direction.to.write(direction.waiting.subarray(0, bytes))
      direction.waiting = direction.waiting.subarray(bytes)
    }
    // Run a few event-loop turns, so that each end can read, reply and have its reply read. No timer is needed, because
    // loopback delivers data during the write.
    for (let i = 0; i < 6; i++) await turn()
  }
  const near = new Recorder()
  const options = { service: 'cache', connectTimeoutMs: PATIENT.connectTimeout } as const
  near.stream = dialer.open(`127.0.0.1:${PORT + 1}`, options, near)
  near.stream.send(frame(1, 1))
  while (far.bodies.length === 0) await carry(Infinity)
  await carry(Infinity)
  far.bodies.length = 0
  const step = async (bytesPerSecond: number): Promise<void> => {
    await carry((bytesPerSecond * STEP_MS) / 1000)
    vi.advanceTimersByTime(STEP_MS)
  }
  return { near, far, step }
}

describe.each([16_000, 125_000])(
  "a connection with ringcache's own HTTP/2 framing, on a link of %i bytes per second",
  (rate) => {
    it.each(['an upload', 'a download', 'both'])('delivers %s of 900 kB', async (kind) => {
      const { near, far, step } = await linked()
      const pairs = [
        ...(kind === 'a download' ? [] : [[near, far]]),
        ...(kind === 'an upload' ? [] : [[far, near]]),
      ]
      for (const [from] of pairs) from?.stream.send(frame(VALUE_BYTES, 2))
      const ends = () => [...near.ends, ...far.ends]
      while (ends().length === 0 && pairs.some(([, to]) => to?.bodies.length === 0)) await step(rate)
      expect(ends()).toEqual([])
    })

    it('stays open during an upload to a paused stream', async () => {
      const { near, far, step } = await linked()
      far.stream.pause()
      near.stream.send(frame(VALUE_BYTES, 2))
      for (let ms = 0; ms < 30_000; ms += STEP_MS) await step(rate)
      expect([...near.ends, ...far.ends]).toEqual([])
    })

    it('notices within 9 s that the link was cut during an upload', async () => {
      const { near, step } = await linked()
      near.stream.send(frame(VALUE_BYTES, 2))
      for (let ms = 0; ms < 6000; ms += STEP_MS) await step(rate)
      expect(near.ends).toEqual([])
      for (let ms = 0; ms <= 9000; ms += STEP_MS) await step(0)
      expect(near.ends).toMatchObject([{ message: expect.stringContaining('did not answer a ping') }])
    })
  },
)
