import { describe, expect, it } from 'vitest'
import { ByteWriter } from '../../../src/kernel/bytes.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import { SimulatedNetwork } from '../../../src/testing/simulated-network.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { beginFrame, FRAME_HEADROOM, FrameType, finishFrame } from '../../../src/wire/frames.ts'
import type { FrameHandler, FrameStream } from '../../../src/wire/transport.ts'

class RecordingHandler implements FrameHandler {
  readonly received: string[] = []
  frame(body: Uint8Array): void {
    this.received.push(`frame ${body[0]}`)
  }
  drained(): void {
    this.received.push('drained')
  }
  closed(error: Error | undefined): void {
    this.received.push(error === undefined ? 'closed' : 'broken')
  }
}

function bench(): {
  time: VirtualTime
  network: SimulatedNetwork
  a: SimulatedHost
  b: SimulatedHost
  near: RecordingHandler
  far: RecordingHandler
  stream: FrameStream
} {
  const time = new VirtualTime()
  const network = new SimulatedNetwork(time, new SeededRandom(1), { slowShare: 0 })
  const [a, b] = [new SimulatedHost('a', time), new SimulatedHost('b', time)]
  const [near, far] = [new RecordingHandler(), new RecordingHandler()]
  network.listen('b:1', b, () => far)
  const stream = network.dialer(a).open('b:1', { service: 'cluster' }, near)
  return { time, network, a, b, near, far, stream }
}

const frame = (type: number): Uint8Array => Uint8Array.from([0x0a, 1, type])

function frameOf(bytes: number): Uint8Array {
  const w = new ByteWriter(bytes + FRAME_HEADROOM)
  beginFrame(w, FrameType.cancel)
  w.raw(new Uint8Array(bytes))
  return finishFrame(w)
}

describe('the simulated network', () => {
  it('delivers frames in order, followed by a graceful close', async () => {
    const { time, stream, far, near } = bench()
    await time.advance(10)
    for (const type of [1, 2, 3]) stream.send(frame(type))
    stream.close()
    await time.advance(100)
    expect(far.received).toEqual(['frame 1', 'frame 2', 'frame 3', 'closed'])
    expect(near.received).toEqual(['closed'])
  })

  it('emits `drained` once a full send buffer has emptied, even if a small send succeeded in between', async () => {
    const time = new VirtualTime()
    const network = new SimulatedNetwork(time, new SeededRandom(1), {
      slowShare: 0,
      latencyMinMs: 1,
      latencyMaxMs: 1,
    })
    const near = new RecordingHandler()
    network.listen('b:1', new SimulatedHost('b', time), () => new RecordingHandler())
    const stream = network.dialer(new SimulatedHost('a', time)).open('b:1', { service: 'cluster' }, near)
    await time.advance(10)
    const large = frameOf(40_000)
    expect(stream.send(large)).toBe(true)
    await time.advance(0.5)
    expect(stream.send(large)).toBe(false)
    await time.advance(0.6)
    expect(stream.send(frame(1))).toBe(true)
    await time.advance(10)
    expect(near.received).toEqual(['drained'])
  })

  it('holds frames back while the link is cut', async () => {
    const { time, network, stream, far } = bench()
    await time.advance(10)
    network.cut('a', 'b')
    stream.send(frame(1))
    await time.advance(1000)
    expect(far.received).toEqual([])
    network.heal('a', 'b')
    await time.advance(10)
    expect(far.received).toEqual(['frame 1'])
  })

  it("reports a crashed host's streams as broken to its peers, but not to the crashed process", async () => {
    const { time, network, a, stream, near, far } = bench()
    await time.advance(10)
    stream.send(frame(1))
    a.crash()
    network.crash(a)
    await time.advance(100)
    expect(far.received).toEqual(['broken'])
    expect(near.received).toEqual([])
  })

  it('does not deliver a pending reset to a process that has crashed in the meantime', async () => {
    const { time, network, a, b, near, far } = bench()
    await time.advance(10)
    b.crash()
    network.crash(b)
    // Host a crashes too, while the connection reset from b is still in flight.
    a.crash()
    network.crash(a)
    await time.advance(100)
    expect(near.received).toEqual([])
    expect(far.received).toEqual([])
  })

  it('refuses connections to an address without a listener', async () => {
    const { time, network, a } = bench()
    const ear = new RecordingHandler()
    network.dialer(a).open('c:1', { service: 'cluster' }, ear)
    await time.advance(100)
    expect(ear.received).toEqual(['broken'])
  })

  it("fills the sender's buffer while the receiver is paused, and drains it when the receiver resumes", async () => {
    const { time, b, stream, near, far } = bench()
    await time.advance(10)
    b.pause()
    let sent = 0
    while (stream.send(frameOf(20_000))) {
      sent++
      await time.advance(50)
    }
    // The accepted frames fill the receiver's socket buffer plus the sender's queue.
    expect(sent).toBeGreaterThanOrEqual(6)
    expect(sent).toBeLessThanOrEqual(8)
    await time.advance(5000)
    expect(near.received).toEqual([])
    expect(far.received).toEqual([])
    b.resume()
    await time.advance(100)
    expect(near.received).toEqual(['drained'])
    expect(far.received).toHaveLength(sent + 1)
  })

  it('delays frames on a route with an added one-way delay', async () => {
    const { time, network, stream, far } = bench()
    await time.advance(10)
    network.delay('a', 'b', 300)
    stream.send(frame(1))
    await time.advance(290)
    expect(far.received).toEqual([])
    network.delay('a', 'b', 0)
    await time.advance(20)
    expect(far.received).toEqual(['frame 1'])
  })

  it('a powered-off machine sends nothing, and resets its old streams when it is powered on again', async () => {
    const { time, network, b, a, stream, near } = bench()
    await time.advance(10)
    b.crash()
    network.powerOff(b)
    stream.send(frame(1))
    const late = new RecordingHandler()
    network.dialer(a).open('b:1', { service: 'cluster', connectTimeoutMs: 300 }, late)
    await time.advance(290)
    expect([...near.received, ...late.received]).toEqual([])
    await time.advance(30)
    expect(late.received).toEqual(['broken'])
    await time.advance(60_000)
    expect(near.received).toEqual([])
    network.powerOn(b)
    await time.advance(100)
    expect(near.received).toEqual(['broken'])
  })
})
