import { describe, expect, it } from 'vitest'
import { ByteReader } from '../../../src/kernel/bytes.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { type Log, silentLog } from '../../../src/kernel/log.ts'
import { PeerStream, type PeerStreamPolicy, type PeerTarget } from '../../../src/membership/peer-stream.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { FRAME_HEADROOM, FrameType } from '../../../src/wire/frames.ts'
import { encodeError } from '../../../src/wire/handshake.ts'
import { decodePeerHello, encodePeerWelcome, type PeerHello } from '../../../src/wire/peers/peer-frames.ts'
import { DirectStream } from '../../support/protocol/direct-stream.ts'

const REFUSED = new CacheError('UNAVAILABLE', 'nothing listens', { failure: 'refused' })

/** Sets up a `PeerStream` from node a to node b. The test plays node b. */
class Bench {
  readonly time = new VirtualTime()
  /** The opened streams, each with the time at which it was opened. */
  readonly dialled: { readonly atMs: number; readonly stream: DirectStream }[] = []
  readonly events: string[] = []
  readonly warnings: object[] = []
  readonly stream: PeerStream
  /** The error that the handler's `check` throws, if set. */
  objection: CacheError | undefined

  constructor(policy: Partial<PeerStreamPolicy> = {}, target: Partial<PeerTarget> = {}) {
    const log: Log = { ...silentLog, warn: (_message, details = {}) => this.warnings.push(details) }
    this.stream = new PeerStream(
      { address: 'b:1', nodeId: 'b', ...target },
      {
        clusterName: 'test',
        nodeId: 'a',
        incarnation: 'a'.repeat(16),
        address: 'a:1',
        diskId: () => 'disk-a',
        clusterId: () => '',
      },
      { lane: 'control', ...policy },
      {
        clock: this.time,
        scheduler: this.time,
        // Always returns the highest random number, so that each backoff delay is almost at its maximum.
        random: { uint32: () => 0xffff_ffff },
        log,
        dialer: {
          open: (_address, _options, handler) => {
            const stream = new DirectStream()
            stream.handler = handler
            this.dialled.push({ atMs: this.time.monotonicMs(), stream })
            return stream
          },
          close: () => {},
        },
      },
      {
        check: () => {
          if (this.objection !== undefined) throw this.objection
        },
        opened: ({ nodeId }) => this.events.push(`opened ${nodeId}`),
        received: ([type]) => this.events.push(`received ${type}`),
        lost: (error, peer) => this.events.push(`lost ${peer?.nodeId ?? 'nobody'}: ${error?.message}`),
      },
    )
    this.stream.start()
  }

  /** The newest stream. */
  get last(): DirectStream {
    const last = this.dialled.at(-1)
    if (last === undefined) throw new Error('nothing was dialled')
    return last.stream
  }

  get hello(): PeerHello {
    return decodePeerHello(new ByteReader(this.last.sent[0] as Uint8Array, 1))
  }

  welcome(nodeId = 'b', version = 13): void {
    const welcome = { version, nodeId, incarnation: 'b'.repeat(16), diskId: '', clusterId: '', epoch: 0 }
    this.last.handler?.frame(encodePeerWelcome(welcome).slice(FRAME_HEADROOM))
  }

  /**
   * Fails the current stream or connection attempt at once, `attempts` times in a row.
   * @returns the delay before each new attempt, in whole milliseconds
   */
  async refuse(attempts: number): Promise<number[]> {
    const waitsMs: number[] = []
    for (let i = 0; i < attempts; i++) {
      const { length } = this.dialled
      const lostMs = this.time.monotonicMs()
      this.last.handler?.closed(REFUSED)
      while (this.dialled.length === length) await this.time.advance(1)
      waitsMs.push(Math.round((this.dialled[length]?.atMs ?? 0) - lostMs))
    }
    return waitsMs
  }
}

describe('a stream to another node', () => {
  it("sends this process's identity and the connection attempt's number in the hello frame", async () => {
    const bench = new Bench({}, { incarnation: 'b'.repeat(16) })
    expect(bench.hello).toMatchObject({
      clusterName: 'test',
      nodeId: 'a',
      diskId: 'disk-a',
      address: 'a:1',
      targetNodeId: 'b',
      targetIncarnation: 'b'.repeat(16),
      streamNumber: 1,
      lane: 'control',
    })
    await bench.refuse(1)
    expect(bench.hello.streamNumber).toBe(2)
  })

  it('refuses a node that chooses a protocol version before 1.5.0, with the upgrade step', () => {
    const bench = new Bench()
    bench.welcome('b', 12)
    expect(bench.stream.peer).toBeUndefined()
    expect(bench.events).toEqual([expect.stringContaining('upgrade that node to ringcache 1.5.0 or later')])
  })

  it('delivers frames only after the welcome and until the stream closes', () => {
    const bench = new Bench()
    expect(bench.stream.peer).toBeUndefined()
    bench.welcome()
    expect(bench.stream.peer?.nodeId).toBe('b')
    bench.last.handler?.frame(Uint8Array.of(FrameType.called))
    bench.last.handler?.closed(undefined)
    bench.last.handler?.frame(Uint8Array.of(FrameType.called))
    expect(bench.events).toEqual(['opened b', `received ${FrameType.called}`, 'lost b: undefined'])
    expect(bench.stream.peer).toBeUndefined()
  })

  it('doubles its backoff from 50 ms to 1 s, and resets it after a successful connection', async () => {
    const bench = new Bench()
    expect(await bench.refuse(7)).toEqual([50, 100, 200, 400, 800, 1000, 1000])
    bench.welcome()
    expect(await bench.refuse(1)).toEqual([50])
  })

  it('reconnects at once with `reconnectsAtOnce`, but backs off if the peer keeps disconnecting', async () => {
    const bench = new Bench({ reconnectsAtOnce: true, steadyMs: 1000 })
    bench.welcome()
    await bench.time.advance(1000)
    expect(await bench.refuse(1)).toEqual([0])
    bench.welcome()
    expect(await bench.refuse(1)).toEqual([50])
    bench.welcome()
    expect(await bench.refuse(1)).toEqual([100])
  })

  it('skips its backoff once if a peer that was down opens a connection to this node', async () => {
    const bench = new Bench()
    await bench.refuse(6)
    bench.last.handler?.closed(REFUSED)
    expect(bench.dialled).toHaveLength(7)
    bench.stream.peerIsReachable()
    bench.stream.peerIsReachable()
    expect(bench.dialled).toHaveLength(8)
    bench.welcome()
    bench.stream.peerIsReachable()
    expect(bench.dialled).toHaveLength(8)
  })

  it('keeps its backoff after WRONG_CLUSTER or a timeout, even if the peer connects to this node', () => {
    for (const reason of [
      new CacheError('WRONG_CLUSTER', 'another cluster'),
      new CacheError('UNAVAILABLE', 'silent', { failure: 'timeout' }),
    ]) {
      const bench = new Bench()
      bench.last.handler?.closed(reason)
      bench.stream.peerIsReachable()
      expect(bench.dialled).toHaveLength(1)
    }
  })

  it('times out after 3 s if the peer accepts the connection and sends nothing', async () => {
    const bench = new Bench()
    const { last } = bench
    await bench.time.advance(2999)
    expect(last.closed).toBe(false)
    await bench.time.advance(1)
    expect(last.closed).toBe(true)
    expect(bench.stream.lastError).toMatchObject({ code: 'UNAVAILABLE', failure: 'timeout' })
    bench.stream.hangUp('no stream is open')
    expect(bench.events).toHaveLength(1)
  })

  it('extends its handshake timeout after an attempt has timed out, but not after a deliberate hang-up', async () => {
    const bench = new Bench()
    bench.stream.hangUp('not wanted')
    await bench.time.advance(50 + 3000 + 100)
    expect(bench.dialled).toHaveLength(3)
    const { last } = bench
    await bench.time.advance(3990)
    expect(last.closed).toBe(false)
    await bench.time.advance(20)
    expect(last.closed).toBe(true)
  })

  it('restarts a slow connection attempt once when the peer connects to this node', async () => {
    const bench = new Bench()
    bench.welcome()
    await bench.refuse(1)
    await bench.time.advance(3000 + 100 + 500)
    bench.stream.peerIsReachable()
    expect(bench.dialled).toHaveLength(3)
    for (let i = 0; i < 2; i++) {
      await bench.time.advance(1500)
      bench.stream.peerIsReachable()
    }
    expect(bench.dialled.map(({ stream }) => stream.closed).slice(2)).toEqual([true, false])
  })

  it('closes if the handshake fails because of a wrong node id, a failed check or an unexpected frame', async () => {
    const bench = new Bench()
    bench.welcome('c')
    expect(bench.stream.lastError?.message).toBe(
      'b:1 is node c, not b: correct the addresses in cluster.yaml',
    )
    await bench.time.advance(50)
    bench.objection = new CacheError('VERSION_MISMATCH', 'too old')
    bench.welcome()
    expect(bench.stream.lastError).toBe(bench.objection)
    await bench.time.advance(100)
    bench.last.handler?.frame(Uint8Array.of(FrameType.called))
    expect(bench.stream.lastError?.code).toBe('PROTOCOL_ERROR')
    expect(bench.events.map((event) => event.slice(0, 11))).toEqual(Array(3).fill('lost nobody'))
    expect(bench.dialled.map(({ stream }) => stream.closed)).toEqual([true, true, true])
  })

  it('logs one warning if the peer keeps rejecting the handshake, and no warning if the peer is down', async () => {
    const bench = new Bench()
    const refusal = encodeError('WRONG_CLUSTER', 'not yours').slice(FRAME_HEADROOM)
    for (let i = 0; i < 3; i++) {
      bench.last.handler?.frame(refusal)
      await bench.time.advance(1000)
    }
    await bench.refuse(1)
    expect(bench.warnings).toEqual([
      { peer: 'b', lane: 'control', code: 'WRONG_CLUSTER', reason: 'not yours' },
    ])
  })

  it('emits no events and does not dial once it is closed', async () => {
    const bench = new Bench()
    bench.welcome()
    bench.stream.close()
    bench.last.handler?.closed(undefined)
    bench.stream.dial()
    await bench.time.advance(5000)
    expect([bench.last.closed, bench.dialled.length, bench.events]).toEqual([true, 1, ['opened b']])
    expect(bench.time.pending).toBe(0)
  })
})
