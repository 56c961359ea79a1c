/**
 * Tests strangers (unauthenticated peers) that reach a node's port and send frames that only nodes may send. The node
 * refuses each stranger before any frame takes effect, and reveals nothing but the refusal. Each refusal is counted and
 * audited.
 */

import { describe, expect, it } from 'vitest'
import { ByteWriter } from '../../../../src/kernel/bytes.ts'
import { silentLog } from '../../../../src/kernel/log.ts'
import { PeerAccess } from '../../../../src/membership/peer-access.ts'
import type { AuditEntry } from '../../../../src/security/audit.ts'
import { encodeChanges } from '../../../../src/topology/change-codec.ts'
import { encodeTopology } from '../../../../src/topology/codec.ts'
import type { Topology } from '../../../../src/topology/topology.ts'
import { beginFrame, FRAME_HEADROOM, FrameType, finishFrame } from '../../../../src/wire/frames.ts'
import { type ControlMessage, encodeControl } from '../../../../src/wire/peers/control-frames.ts'
import { encodeGossip, type GossipMessage } from '../../../../src/wire/peers/gossip-frames.ts'
import { encodeAsk } from '../../../../src/wire/peers/replica-frames.ts'
import { encodeSilence } from '../../../../src/wire/peers/silence-frames.ts'
import type { Lane, Remote, RemoteCertificate } from '../../../../src/wire/transport.ts'
import { encodeTunnelCaller } from '../../../../src/wire/tunnel.ts'
import { LoneNode } from '../../../support/clusters/lone-node.ts'
import { DirectStream } from '../../../support/protocol/direct-stream.ts'
import { stageBody } from '../../../support/protocol/stage-body.ts'

const SECRET = 'what all nodes know, and nobody else'
const LANES: readonly Lane[] = ['operations', 'bulk', 'gossip', 'control']
const PLAIN: Remote = { address: '10.9.9.9:4242' }
const FAR_FUTURE_EPOCH = 1_000_000_000

function certificate(more: Partial<RemoteCertificate>, hosts: readonly string[]): Remote {
  const facts = {
    name: 'x',
    units: [],
    fingerprint: 'f0',
    expiresAtMs: Number.MAX_SAFE_INTEGER,
    isServer: true,
  }
  return { ...PLAIN, tls: { certificate: { ...facts, ...more, covers: (host) => hosts.includes(host) } } }
}

/** Returns the harmful frames that an attacker might send, grouped by the kind of stream (lane) that carries them. */
function attackFrames(topology: Topology): Readonly<Record<Lane, readonly Uint8Array[]>> {
  const ballot = { round: Number.MAX_SAFE_INTEGER, proposer: '~' }
  const far = encodeTopology(
    { ...topology, epoch: FAR_FUTURE_EPOCH as Topology['epoch'], regions: [] },
    'node',
  )
  const control: ControlMessage[] = [
    { kind: 'fetch', epoch: 0 },
    { kind: 'propose', change: encodeChanges([{ kind: 'RegionDropped', regionId: 0 }]) },
    { kind: 'record', topology: far },
    { kind: 'found', topology: far },
    { kind: 'decided', slot: 2, value: new Uint8Array([1]) },
    { kind: 'decided', slot: FAR_FUTURE_EPOCH, value: new Uint8Array([1]) },
    { kind: 'prepare', slot: 2, ballot },
    { kind: 'accept', slot: 2, ballot, value: new Uint8Array([1]) },
    { kind: 'contact', round: 1, epoch: FAR_FUTURE_EPOCH },
    { kind: 'loadedPositions', partitions: [{ partition: 0, epoch: FAR_FUTURE_EPOCH, sequence: 1 }] },
    { kind: 'call', call: 1, topic: 'cleanup', timeoutMs: 1000, request: new Uint8Array([123, 125]) },
  ]
  const dead = { nodeId: 'b', incarnation: 'b'.repeat(16), address: '10.0.0.2:7401', counter: 9 }
  const gossip: GossipMessage[] = [
    { type: 'push', members: [{ ...dead, status: 'dead', proven: true }] },
    { type: 'ping', sequence: 1, updates: [{ kind: 'refused', ...dead, by: 'a' }] },
  ]
  const log = new ByteWriter(64)
  beginFrame(log, FrameType.replicate)
  log.uint32(1)
  log.float64(0)
  log.varint(0)
  const operations = [
    encodeAsk([{ partition: 0, partitionEpoch: FAR_FUTURE_EPOCH, session: 0 }]),
    encodeSilence(FrameType.silence, { round: 1, incarnations: ['a'.repeat(16)] }),
    finishFrame(log),
  ]
  const bare = (message: Uint8Array): Uint8Array => message.slice(FRAME_HEADROOM)
  return {
    control: control.map((message) => bare(encodeControl(message))),
    gossip: gossip.map((message) => bare(encodeGossip({ epoch: FAR_FUTURE_EPOCH, hash: 1 }, message))),
    operations: operations.map(bare),
    bulk: [stageBody(1, 70_000, 0, new Uint8Array(60_000))],
    relay: [bare(encodeTunnelCaller('10.9.9.9:1'))],
  }
}

class GuardedNode {
  readonly audited: AuditEntry[] = []
  readonly access: PeerAccess
  node!: LoneNode
  /** The streams of the genuine node `a`. */
  own: DirectStream[] = []

  private constructor(secrets: readonly string[]) {
    this.access = new PeerAccess({ secrets })
  }

  /** @param remote the address and TLS details with which the genuine node `a` connects */
  static async build(secrets: readonly string[], remote: Remote): Promise<GuardedNode> {
    const it = new GuardedNode(secrets)
    const audit = { record: (entry: AuditEntry) => void it.audited.push(entry) }
    it.node = await LoneNode.open({}, silentLog, { access: it.access, audit })
    const teacher = it.node.claiming('control', it.access, remote)
    teacher.handler?.frame(encodeControl({ kind: 'record', topology: it.node.encoded }).slice(FRAME_HEADROOM))
    await it.node.time.advance(1)
    it.own = LANES.map((lane) => it.node.claiming(lane, it.access, remote))
    expect(it.node.core.status().state).toBe('serving')
    return it
  }

  get refused(): number {
    const family = this.node.core
      .metrics()
      .find(({ name }) => name === 'ringcache_node_streams_refused_total')
    return family?.samples.reduce((sum, { value }) => sum + value, 0) ?? 0
  }

  /** A snapshot of the node's state that a successful attack could change. */
  get state(): object {
    const { core } = this.node
    const { topology } = core.control
    const replicas = [...(core.dataPlane?.replicator.replicas() ?? [])]
    return {
      record: topology === undefined ? '' : Buffer.from(encodeTopology(topology, 'node')).toString('base64'),
      replicas: replicas.map(({ role, partitionEpoch }) => ({ role, partitionEpoch })),
      open: this.own.map(({ closed }) => !closed),
      failure: core.failure,
      staged: core.dataPlane?.replicator.largeValuesIn.heldBytes,
    }
  }

  /** Sends each frame of `attackFrames` on a new stream from `open`, and asserts that the node refuses them all. */
  async attack(open: (lane: Lane) => DirectStream): Promise<void> {
    const { node } = this
    const before = this.state
    const counted = this.refused
    this.audited.length = 0
    let tried = 0
    for (const lane of LANES) {
      for (const frame of attackFrames(node.topology)[lane]) {
        const stream = open(lane)
        const [answer, ...more] = stream.take()
        expect([answer?.[0], more, stream.closed]).toEqual([FrameType.error, [], true])
        expect(stream.error?.code).toBe('UNAUTHENTICATED')
        expect(stream.error?.message).not.toMatch(/ringcache|c0ffee|10\.0|[a-z0-9]{16}|\b[bc]\b/)
        // The attacker sends its frame even though the stream was refused.
        stream.handler?.frame(frame)
        expect(stream.take()).toEqual([])
        tried++
      }
    }
    await node.time.advance(100)
    expect(this.state).toEqual(before)
    expect(this.refused - counted).toBe(tried)
    expect(this.audited).toHaveLength(tried)
    for (const { action, outcome, address } of this.audited)
      expect([action, outcome, address]).toEqual(['node.connected', 'refused', PLAIN.address])
    expect(JSON.stringify(this.audited)).not.toContain(SECRET)
  }
}

describe('an unauthenticated peer that connects to a node', () => {
  it("is refused if the node requires a secret and the peer's secret is missing or wrong", async () => {
    const it = await GuardedNode.build([SECRET], PLAIN)
    const { node } = it
    await it.attack((lane) => node.claiming(lane, new PeerAccess(), PLAIN))
    const wrong = new PeerAccess({ secrets: ['another secret, of another cluster'], isOptional: true })
    await it.attack((lane) => node.claiming(lane, wrong, PLAIN))
    // A peer with a client certificate is not accepted as a node, even if it knows the secret.
    await it.attack((lane) => node.claiming(lane, it.access, certificate({ isServer: false }, ['10.0.0.1'])))
    node.core.close()
  })

  it('is refused if it sends a frame before the authentication handshake', async () => {
    const it = await GuardedNode.build([SECRET], PLAIN)
    const before = it.state
    for (const lane of LANES) {
      for (const frame of attackFrames(it.node.topology)[lane]) {
        const early = new DirectStream()
        early.handler = it.node.core.accept('cluster', early, PLAIN)
        early.handler.frame(frame)
        expect([early.closed, early.error?.code]).toEqual([true, 'PROTOCOL_ERROR'])
      }
    }
    expect(it.state).toEqual(before)
    it.node.core.close()
  })

  it('is refused over TLS unless it has the certificate of the node that it claims to be', async () => {
    const own = certificate({}, ['10.0.0.1'])
    const it = await GuardedNode.build([], own)
    const open = (remote: Remote) => (lane: Lane) => it.node.claiming(lane, new PeerAccess(), remote)
    await it.attack(open({ ...PLAIN, tls: {} }))
    await it.attack(open(certificate({ isServer: false }, ['10.0.0.1'])))
    // This certificate belongs to another node of the cluster, which claims to be node `a`.
    await it.attack(open(certificate({}, ['10.0.0.3'])))
    it.node.core.close()
  })

  it("cannot authenticate by reflecting the node's own handshake frames", async () => {
    const it = await GuardedNode.build([SECRET], PLAIN)
    const { node } = it
    const before = it.state
    const calls = node.dialed.filter(({ stream }) => !stream.closed)
    expect(new Set(calls.map(({ lane }) => lane))).toEqual(new Set(['gossip', 'control', 'operations']))
    for (const { stream: call } of calls) {
      const echo = new DirectStream()
      echo.handler = node.core.accept('cluster', echo, PLAIN)
      const [hello] = call.take()
      echo.handler.frame(hello as Uint8Array)
      call.handler?.frame(echo.take()[0] as Uint8Array)
      echo.handler.frame(call.take()[0] as Uint8Array)
      expect(echo.closed).toBe(true)
      for (const frame of Object.values(attackFrames(node.topology)).flat()) echo.handler.frame(frame)
    }
    await node.time.advance(100)
    expect(it.state).toEqual(before)
    node.core.close()
  })
})
