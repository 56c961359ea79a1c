/**
 * Tests both ends of the direct path (gRPC without node:http2) on fake sockets whose bytes the test moves. However data
 * is sent, paused and split, frames must arrive complete and in order, and retained frames must not change. Neither end
 * may reject the other, and a paused end must receive no more than its flow-control window.
 */

import assert from 'node:assert/strict'
import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import { setImmediate as turn } from 'node:timers/promises'
import * as fc from 'fast-check'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { Carrier } from '../../../../src/adapters/grpc/carrier.ts'
import { WINDOW_BYTES } from '../../../../src/adapters/grpc/channel-options.ts'
import { AcceptedDirect, DialledDirect } from '../../../../src/adapters/grpc/direct/direct-ends.ts'
import * as frames from '../../../../src/adapters/grpc/direct/frames.ts'
import { GrpcServerStream } from '../../../../src/adapters/grpc/server/server-stream.ts'
import { ByteWriter } from '../../../../src/kernel/bytes.ts'
import { FLOOR_BYTES } from '../../../../src/kernel/memory/connection-budget.ts'
import { VirtualTime } from '../../../../src/testing/virtual-time.ts'
import { beginFrame, FRAME_HEADROOM, FrameType, finishFrame } from '../../../../src/wire/frames.ts'
import { budgetOf } from '../../../support/replicas/connection-budget.ts'
import { sized } from '../../../support/runner/test-size.ts'

/**
 * A fake socket that exposes unsafe reuse of buffers. Like a real socket, it does not copy a written buffer until the
 * bytes are sent, and it overwrites each read buffer after delivering it.
 */
class Wire extends Duplex {
  readonly #writes: { bytes: Buffer; done?: () => void }[] = []
  movedBytes = 0

  override _read() {}

  override _writev(chunks: { chunk: Buffer }[], done: () => void) {
    for (const { chunk } of chunks) this.#writes.push({ bytes: chunk })
    this.#writes.push({ bytes: Buffer.alloc(0), done })
  }

  moveTo(other: Wire | undefined, bytesMax: number): void {
    let left = bytesMax
    for (let write = this.#writes[0]; write !== undefined; write = this.#writes[0]) {
      if ((left === 0 || other?.isPaused()) && write.bytes.length > 0) return
      const read = Buffer.from(write.bytes.subarray(0, left))
      write.bytes = write.bytes.subarray(read.length)
      left -= read.length
      this.movedBytes += read.length
      other?.emit('data', read)
      read.fill(0xee)
      if (write.bytes.length === 0) this.#writes.shift()?.done?.()
    }
  }
}

function createEndpoint(carrier: Carrier, wire: Wire) {
  const stream = new GrpcServerStream(carrier, 'peer', { widen() {}, closed() {} })
  const end = { stream, wire, sent: [] as Uint8Array[], got: [] as Uint8Array[], ends: [] as unknown[] }
  const state = {
    lent: 0,
    pausesAfterFrame: false,
    awaitsDrain: false,
    onFrame: (): unknown => 0,
    onDrained() {},
  }
  stream.start({
    frame: (body) => {
      end.got.push(body)
      if (state.pausesAfterFrame) stream.pause()
      state.onFrame()
    },
    drained: () => {
      state.awaitsDrain = false
      state.onDrained()
    },
    closed: (error) => end.ends.push(error),
  })
  const send = (bytes: number, inParts: boolean) => {
    const payload = Buffer.alloc(bytes, `${end.sent.length} abcdefg`)
    const writer = new ByteWriter()
    beginFrame(writer, FrameType.cancel)
    const head = finishFrame(writer, bytes)
    const whole = Buffer.concat([head, payload])
    end.sent.push(new Uint8Array(whole.subarray(FRAME_HEADROOM)))
    if (inParts) state.lent++
    const reuse = () => {
      state.lent--
      payload.fill(0xdd)
    }
    const parts = [payload.subarray(0, bytes >> 1), payload.subarray(bytes >> 1)]
    if (!(inParts ? stream.sendParts(head, parts, reuse) : stream.send(whole))) state.awaitsDrain = true
    whole.fill(0xcc)
    return !state.awaitsDrain
  }
  return { ...end, state, send }
}

function connectedPair(hasTls = false) {
  const [near, far] = [new Wire(), Object.assign(new Wire(), hasTls && { encrypted: true })]
  if (hasTls) onTestFinished(() => void far.destroy())
  const dialled = new DialledDirect(near as unknown as Socket, 'node:1', 'cache')
  // Discards the opening request, which a real node has consumed before it creates `AcceptedDirect`.
  near.moveTo(undefined, frames.request('cache').length)
  const accepted = new AcceptedDirect(far as unknown as Socket)
  const ends = [createEndpoint(dialled, near), createEndpoint(accepted, far)] as const
  const settle = async () => {
    for (let before = -1; before < near.movedBytes + far.movedBytes; await turn()) {
      before = near.movedBytes + far.movedBytes
      await turn()
      near.moveTo(far, 1 << 30)
      far.moveTo(near, 1 << 30)
    }
  }
  return { ends, dialled, accepted, settle }
}

const size = fc.oneof(fc.nat(20), fc.nat(5000), fc.integer({ min: 60_000, max: 70_000 }), fc.nat(600_000))
const step = fc.record({
  side: fc.constantFrom(0 as const, 1 as const),
  kind: fc.constantFrom(
    'send',
    'send',
    'parts',
    'move',
    'move',
    'pause',
    'pause briefly',
    'pause later',
    'resume',
    'widen',
  ),
  size,
})

it('a direct connection delivers every frame complete and in order, and then closes cleanly', async () => {
  const property = fc.property(fc.array(step, { maxLength: 60, size: 'max' }), async (steps) => {
    const { ends, accepted, settle } = connectedPair()
    for (const { side, kind, size } of steps) {
      const end = ends[side]
      if (kind === 'send' || kind === 'parts') end.send(size, kind === 'parts')
      else if (kind === 'move') end.wire.moveTo(ends[side === 0 ? 1 : 0].wire, size)
      else if (kind === 'pause') end.stream.pause()
      else if (kind === 'pause briefly') end.stream.pause(true)
      else if (kind === 'pause later') end.state.pausesAfterFrame = true
      else if (kind === 'resume') end.stream.resume()
      else accepted.widen(size)
      await turn()
    }
    for (const { state, stream } of ends) {
      state.pausesAfterFrame = false
      stream.resume()
    }
    await settle()
    assert.deepEqual(ends[1].got, ends[0].sent)
    assert.deepEqual(ends[0].got, ends[1].sent)
    ends[0].stream.close()
    await settle()
    for (const end of ends)
      assert.deepEqual([end.state.lent, end.state.awaitsDrain, end.ends], [0, false, [undefined]])
  })
  await fc.assert(property, { numRuns: sized(40, 1000) })
})

it('streams that stop reading for the budget finish their work, even if window updates lie behind their requests', async () => {
  const kinds = fc.record({
    count: fc.integer({ min: 2, max: 6 }),
    requestBytes: fc.constantFrom(100, 20_000, 200_000),
    replyBytes: fc.constantFrom(100, 300_000),
    readBytes: fc.constantFrom(8192, 100_000, 1 << 30),
  })
  const property = fc.property(kinds, async ({ count, requestBytes, replyBytes, readBytes }) => {
    const time = new VirtualTime()
    const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => true })
    // Other connections hold nearly all that the budget allows, so that only one of these can grow at a time.
    for (let left = FLOOR_BYTES - 20_000; left > 0; left -= 20_000) {
      const share = budget.open('other')
      share.add({ heldBytes: 20_000, proceed() {} })
      share.update()
    }
    const pairs = Array.from({ length: count }, () => connectedPair())
    for (const { ends, accepted } of pairs) {
      const [client, node] = ends
      accepted.widen(WINDOW_BYTES)
      node.stream.limitBy(budget.open('client'))
      node.state.onFrame = () => node.send(replyBytes, false) || node.stream.pause()
      node.state.onDrained = () => node.stream.resume()
      for (let i = 0; i < 20; i++) client.send(requestBytes, false)
    }
    const movedBytes = () =>
      pairs.flatMap(({ ends }) => ends).reduce((sum, { wire }) => sum + wire.movedBytes, 0)
    for (let idleRounds = 0; idleRounds < 3; await turn()) {
      const before = movedBytes()
      for (const { ends } of pairs) {
        ends[0].wire.moveTo(ends[1].wire, readBytes)
        ends[1].wire.moveTo(ends[0].wire, 1 << 30)
      }
      await time.advance(0)
      idleRounds = movedBytes() === before ? idleRounds + 1 : 0
    }
    for (const { ends } of pairs) assert.equal(ends[0].got.length, 20)
    assert.equal(budget.heldBytes, 20_000 * Math.ceil((FLOOR_BYTES - 20_000) / 20_000))
  })
  await fc.assert(property, { numRuns: sized(8, 100) })
})

it.for([false, true])(
  'a paused stream reads again when its replies have used up the window (TLS: %s)',
  async (hasTls) => {
    // Beside many TLS connections, each writes in portions that are smaller than the window.
    for (let left = 20; left > 0; left--) connectedPair(hasTls)
    const { ends, settle } = connectedPair(hasTls)
    const [client, node] = ends
    node.stream.limitBy(budgetOf(new VirtualTime()).open('client'))
    await settle()
    node.stream.pause()
    const replyCount = Math.ceil((8 * WINDOW_BYTES) / 60_000)
    for (let left = replyCount; left > 0; left--) node.send(60_000, false)
    client.send(100, false)
    await settle()
    expect(client.got).toHaveLength(replyCount)
  },
)

it.each([
  ['the node', 1, frames.INITIAL_WINDOW_BYTES],
  ['the connecting side', 0, WINDOW_BYTES],
] as const)(
  'while %s is paused, it receives at most one flow-control window of data and still answers pings',
  async (_, side, window) => {
    const { ends, dialled, accepted, settle } = connectedPair()
    const sender = ends[side === 0 ? 1 : 0]
    ends[side].stream.pause()
    for (let i = 0; i < 50; i++) sender.send(100_000, false)
    let isAnswered = false
    ;(side === 1 ? dialled : accepted).ping(() => {
      isAnswered = true
    })
    await settle()
    expect(isAnswered).toBe(true)
    expect(sender.wire.movedBytes - window).toBeGreaterThan(0)
    expect(sender.wire.movedBytes - window).toBeLessThan(1000)
    ends[side].stream.resume()
    await settle()
    expect(ends[side].got).toHaveLength(50)
  },
)

it.for(['resume', 'pause', 'close'] as const)(
  'a stream that is paused briefly stops reading its socket until %s is called, and does not count as silent',
  async (call) => {
    const { ends, accepted, settle } = connectedPair()
    accepted.widen(WINDOW_BYTES)
    await settle()
    ends[1].stream.pause(true)
    for (let i = 0; i < 20; i++) ends[0].send(50_000, false)
    await settle()
    expect(ends[0].wire.movedBytes).toBeLessThan(60_000)
    expect([accepted.takeActivity(), accepted.takeActivity()]).toEqual([true, true])
    ends[1].stream[call]()
    await settle()
    expect(ends[0].wire.movedBytes).toBeGreaterThan(1_000_000)
  },
)

it('a node that has stopped reading a socket shows the client that it is alive, until the socket closes', async () => {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] })
  onTestFinished(() => void vi.useRealTimers())
  const { ends, dialled, accepted, settle } = connectedPair()
  ends[1].stream.pause(true)
  ends[0].send(1000, false)
  await settle()
  const answered = vi.fn()
  for (let count = 1; count <= 3; count++) {
    dialled.ping(answered)
    vi.advanceTimersByTime(150)
    await settle()
    expect(answered).toHaveBeenCalledTimes(count)
  }

  // The signs must not pile up for a client that does not read.
  vi.advanceTimersByTime(60_000)
  expect(accepted.destroyed).toBe(false)
  accepted.destroy()
  await turn()
  expect(vi.getTimerCount()).toBe(0)
})

it('a node closes a connection whose peer keeps sending pings and never reads the answers', async () => {
  const { ends, accepted } = connectedPair()
  let count = 0
  for (; count < 1000 && !accepted.destroyed; count++) {
    ends[1].wire.emit('data', frames.PING)
    await turn()
  }
  expect(count).toBe(64)
})

it('a direct connection delivers no frame that follows a GOAWAY in the same socket read', async () => {
  const { ends } = connectedPair()
  const message = Buffer.from('000008000000000001' + '0000000003' + '0a0102', 'hex')
  ends[1].wire.emit('data', Buffer.concat([message, frames.goAway(0, 0, 'enough'), message]))
  expect(ends[1].got).toHaveLength(1)
})
