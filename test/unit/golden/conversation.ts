/**
 * Records a conversation between a client, a node and its peer on virtual time. This yields golden samples of the
 * frames that have no standalone encoder.
 *
 * The client and node b run the real code, and the test plays the peer. Node b is the primary of both partitions. The
 * peer is a follower of the first partition and a learner of the second. To make the frames reproducible, no time
 * passes while the client works, and the random source returns a constant. Frame counters are set to zero.
 */

import { type CacheClient, openClient } from '../../../src/client/cache-client.ts'
import { type ConnectOptions, resolveSettings } from '../../../src/client/options/client-options.ts'
import { DEFAULT_REGION } from '../../../src/control/node-options.ts'
import { ByteReader } from '../../../src/kernel/bytes.ts'
import type { Epoch, NodeId, PartitionEpoch, RegionId } from '../../../src/kernel/ids.ts'
import { EffectKind } from '../../../src/replication/log/effects.ts'
import { encodeTopology } from '../../../src/topology/codec.ts'
import { NO_SITES } from '../../../src/topology/sites.ts'
import type { PartitionRecord, RegionRecord, Topology } from '../../../src/topology/topology.ts'
import { SUPPORTED_LEVELS } from '../../../src/wire/feature-levels.ts'
import {
  FRAME_HEADROOM,
  FrameType,
  joinFrame,
  openFrame,
  PROTOCOL_VERSION_MIN,
} from '../../../src/wire/frames.ts'
import { decodeHello, encodeHello } from '../../../src/wire/handshake.ts'
import { LoopbackNetwork } from '../../../src/wire/loopback.ts'
import { encodeControl } from '../../../src/wire/peers/control-frames.ts'
import {
  encodeAck,
  encodePeerWelcome,
  encodeResume,
  encodeStageState,
} from '../../../src/wire/peers/peer-frames.ts'
import {
  decodeAsk,
  encodePositions,
  encodeSyncState,
  PositionStatus,
  readSyncName,
  SyncStatus,
} from '../../../src/wire/peers/replica-frames.ts'
import type { Dialer, FrameStream } from '../../../src/wire/transport.ts'
import { partitionOfKey } from '../../support/clusters/cluster-bench.ts'
import { LoneNode } from '../../support/clusters/lone-node.ts'
import type { DirectStream } from '../../support/protocol/direct-stream.ts'
import type { Sample } from './golden-file.ts'

const ADDRESS_B = '10.0.0.2:7401'
const ADDRESS_C = '10.0.0.3:7401'
/**
 * The virtual time at which the client starts. The client must start early, because the node soon stops serving unless
 * other nodes confirm its role.
 */
const BEGIN_MS = 10
const INCARNATION_C = 'aaaaaaaaaaaaaaaa'
const PARTITIONS = 2
/** A large value with fixed, incompressible bytes. */
export const LARGE: Uint8Array = Uint8Array.from({ length: 70_000 }, (_, i) => (i * i * 31 + (i >> 8)) >>> 3)
/**
 * The number of leading bytes to record from a frame that carries a chunk of a large value. The rest of the frame is
 * dropped because the chunk size may change.
 */
const PIECE_HEAD_BYTES = 32

/**
 * Opens node b with two partitions whose primary is `leader`. `peer` is a follower of the first partition and a learner
 * of the second.
 */
export async function openNode(
  leader: number,
  peer: number,
  settings: Partial<RegionRecord> = {},
  featureLevel: number = SUPPORTED_LEVELS.min,
): Promise<{ node: LoneNode; topology: Topology }> {
  const node = await LoneNode.open({ partitionCount: PARTITIONS, mediumBytesMax: LARGE.length / 2 })
  const region = { ...DEFAULT_REGION, group: 'default', durability: 'one' } as const
  const partition = (inSync: readonly number[], learners: readonly number[]): PartitionRecord => ({
    partitionEpoch: 1 as PartitionEpoch,
    primary: leader,
    inSync,
    learners: learners.map((learner) => ({ node: learner, session: 1 as Epoch })),
    unsettled: [],
    recoveredAt: 0,
  })
  const topology: Topology = {
    ...node.topology,
    featureLevel,
    voters: [{ nodeId: 'c' as NodeId, diskId: '', address: ADDRESS_C }],
    regions: [
      { ...region, ...settings, regionId: 0 as RegionId },
      { ...region, regionId: 1 as RegionId, name: 'small', maxEntries: 2 },
    ],
    nextRegionId: 2,
    partitions: [partition([leader, peer], []), partition([leader], [peer])],
  }
  await node.learn(encodeTopology(topology, 'node'))
  return { node, topology }
}

/** Returns a key that begins with `name` and hashes to `partition`. */
export function keyIn(partition: number, name: string, regionId = 0): string {
  for (let i = 0; ; i++) {
    const key = `${name}-${i}`
    if (partitionOfKey(key, PARTITIONS, regionId) === partition) return key
  }
}

/** Plays node c as the only voter, because a node serves only while it is in contact with a majority of the voters. */
class Voter {
  constructor(node: LoneNode) {
    const { clusterId } = node.topology
    const identity = { version: 13, nodeId: 'c', incarnation: INCARNATION_C, diskId: '', clusterId, epoch: 1 }
    for (const { address, lane, stream } of node.dialed) {
      if (address !== ADDRESS_C || lane !== 'control') continue
      const tell = (message: Uint8Array): void => stream.handler?.frame(message.slice(FRAME_HEADROOM))
      const answer = (): void => {
        for (const body of stream.take()) {
          const contacted = { round: new ByteReader(body, 1).varint(), voter: 'c/', epoch: 1, accepted: 1 }
          if (body[0] === FrameType.peerHello) tell(encodePeerWelcome(identity))
          if (body[0] === FrameType.contact) tell(encodeControl({ kind: 'contacted', contacted }))
        }
      }
      const { send } = stream
      stream.send = (message) => {
        node.time.nextTurn(answer)
        return send.call(stream, message)
      }
      node.time.nextTurn(answer)
    }
  }
}

/** Plays the replica on node c, and answers the tested node's replication frames without delay. */
class Peer {
  readonly #node: LoneNode
  readonly #met = new Set<DirectStream>()
  /** The frames that the peer has received, except PEER_HELLO and ASK. */
  readonly received: Uint8Array[] = []
  /** Whether the peer answers as a learner, so that the node can copy a partition to it. */
  learns = false

  constructor(node: LoneNode) {
    this.#node = node
    this.#listenOnNewStreams()
  }

  /** Starts listening on the streams that the node has opened since the last call. */
  #listenOnNewStreams(): void {
    for (const { address, lane, stream } of this.#node.dialed) {
      if (address !== ADDRESS_C || (lane !== 'operations' && lane !== 'bulk') || this.#met.has(stream))
        continue
      this.#met.add(stream)
      const listen = (): void => {
        for (const body of stream.take()) this.#answer(stream, lane, body)
        this.#listenOnNewStreams()
      }
      const { send } = stream
      stream.send = (message) => {
        this.#node.time.nextTurn(listen)
        return send.call(stream, message)
      }
      this.#node.time.nextTurn(listen)
    }
  }

  #answer(stream: DirectStream, lane: string, body: Uint8Array): void {
    const r = new ByteReader(body, 1)
    const tell = (message: Uint8Array): void => stream.handler?.frame(message.slice(FRAME_HEADROOM))
    const tellState = (status: number, low: number, high = 0): void =>
      tell(encodeSyncState({ ...readSyncName(new ByteReader(body, 1)), status, low, high }))
    if (body[0] !== FrameType.peerHello && body[0] !== FrameType.ask) this.received.push(body.slice())
    switch (body[0]) {
      case FrameType.peerHello: {
        const { clusterId } = this.#node.topology
        const identity = { nodeId: 'c', incarnation: INCARNATION_C, diskId: '', clusterId }
        tell(encodePeerWelcome({ version: 13, ...identity, epoch: 1 }))
        if (lane === 'operations') tell(encodeResume([{ partition: 0, partitionEpoch: 1, lastSequence: 0 }]))
        return
      }
      case FrameType.ask: {
        const asks = decodeAsk(r).filter(({ session }) => session === 0 || this.learns)
        const nothing = {
          heldEpoch: 1,
          lastEpoch: 1,
          lastSequence: 0,
          digestLow: 0,
          digestHigh: 0,
          leaseMs: 0,
        }
        tell(
          encodePositions(
            asks.map(({ partition, partitionEpoch }) => {
              return { partition, partitionEpoch, status: PositionStatus.adopted, ...nothing }
            }),
          ),
        )
        return
      }
      case FrameType.replicate:
        tell(encodeAck(r.uint32(), []))
        return
      case FrameType.stage: {
        const [stageId, totalBytes, offset] = [r.uint32(), r.varint(), r.varint()]
        if (offset + r.remaining === totalBytes) tell(encodeStageState(FrameType.staged, stageId, true))
        return
      }
      case FrameType.syncBegin:
        tellState(SyncStatus.begun, 0xffff_ffff, 0xffff_ffff)
        return
      case FrameType.syncRange:
        readSyncName(r)
        tellState(SyncStatus.applied, r.varint())
        return
      case FrameType.syncEnd:
        tellState(SyncStatus.caughtUp, 0)
        return
      default:
    }
  }
}

/** Wraps the client's dialer, and records the frames in both directions of its streams. */
export class FrameRecorder {
  readonly dialer: Dialer
  received: Uint8Array[] = []
  /** A one-time hook that runs after the client has sent a frame of this type, and before the node receives it. */
  after: { readonly type: FrameType; readonly run: () => void } | undefined

  /** The highest protocol version to offer to the node in the handshake. */
  readonly #version: number

  constructor(dialer: Dialer, version: number) {
    this.#version = version
    this.dialer = {
      close: () => dialer.close(),
      open: (address, options, handler) => {
        const stream = dialer.open(address, options, {
          frame: (body) => {
            this.received.push(body.slice())
            handler.frame(body)
          },
          drained: () => handler.drained(),
          closed: (error) => handler.closed(error),
        })
        return this.#recording(stream)
      },
    }
  }

  #recording(stream: FrameStream): FrameStream {
    const { send, sendParts } = stream
    const record = (message: Uint8Array): void => {
      const body = openFrame(message).slice()
      this.received.push(body)
      const { after } = this
      if (after === undefined || after.type !== body[0]) return
      this.after = undefined
      queueMicrotask(after.run)
    }
    stream.send = (message) => {
      record(message)
      const body = openFrame(message)
      if (body[0] !== FrameType.hello) return send.call(stream, message)
      return send.call(
        stream,
        encodeHello({ ...decodeHello(new ByteReader(body, 1)), versionMax: this.#version }),
      )
    }
    stream.sendParts = (head, parts, sent) => {
      record(joinFrame(head, parts))
      return sendParts.call(stream, head, parts, sent)
    }
    return stream
  }
}

const NAMES: ReadonlyMap<number, string> = new Map<number, string>([
  [FrameType.request, 'REQUEST'],
  [FrameType.response, 'RESPONSE'],
  [FrameType.upload, 'UPLOAD'],
  [FrameType.uploadDrop, 'UPLOAD_DROP'],
  [FrameType.cancel, 'CANCEL'],
  [FrameType.value, 'VALUE'],
  [FrameType.topology, 'TOPOLOGY'],
  [FrameType.goAway, 'GOAWAY'],
  [FrameType.message, 'MESSAGE'],
])

export const conversationSamples = (): Promise<Sample[]> => recordConversation(steps)
/** Returns the samples of the frames that protocol version 2 and feature level 3 add. */
export const loadingSamples = (): Promise<Sample[]> => recordConversation(loadingSteps)
/** Returns the samples of tag invalidations in a region with sites, where each partition logs them. */
export async function siteTagSamples(): Promise<Sample[]> {
  const members = ['eu', 'us'].map((name, i) => ({
    id: i + 1,
    name,
    clusterId: `e${i}`,
    address: `${name}:7401`,
  }))
  const sites = { ...NO_SITES, site: 'eu', members, version: 2 }
  const samples = await recordConversation(loadingSteps, {}, { sites })
  return samples.filter(({ name }) => /^(RE\w+ invalidateTags|log batch|SYNC_BEGIN)/.test(name))
}
/** Returns the samples of the publish/subscribe frames, which protocol version 4 adds. */
export const messageSamples = (): Promise<Sample[]> => recordConversation(messageSteps)

/**
 * Runs the steps on a client, and returns the exchanged frames as samples. By default, the feature level and
 * the protocol version are those of the previous release.
 */
export async function recordConversation(
  make: (client: CacheClient, ear: FrameRecorder) => Step[],
  options: ConnectOptions = {},
  region: Partial<RegionRecord> = {},
  {
    featureLevel = SUPPORTED_LEVELS.min,
    version = PROTOCOL_VERSION_MIN,
  }: { featureLevel?: number; version?: number } = {},
): Promise<Sample[]> {
  const { node, topology } = await openNode(1, 2, region, featureLevel)
  const { time, core } = node
  new Voter(node)
  await time.advance(BEGIN_MS - time.monotonicMs())
  const peer = new Peer(node)
  await time.advance(0)
  // No time passes for a heartbeat, and the node would delay its answers to reads without a lease.
  core.dataPlane?.replicator.shipping.probeAll()
  await time.advance(0)
  peer.received.length = 0
  const network = new LoopbackNetwork(time)
  network.listen(ADDRESS_B, (service, stream) => core.accept(service, stream, { address: 'client' }))
  const ear = new FrameRecorder(network.dialer(), version)
  const random = { uint32: () => 0x0102_0304 }
  const ports = { clock: time, scheduler: time, random, dialer: ear.dialer }
  const settings = resolveSettings({ nodes: [ADDRESS_B], compression: false, ...options })
  const client: CacheClient = await time.until(openClient(ports, settings))
  const samples: Sample[] = []

  /**
   * Runs one step and records its frames. A step can produce several frames of one type, because a delayed result
   * arrives in a separate frame. Of frames other than RESPONSE, only the longest of each type is recorded.
   */
  const hear = async (name: string, what: () => Promise<unknown>): Promise<void> => {
    ear.received = []
    await time.until(what())
    await time.advance(0)
    for (const [type, label] of NAMES) {
      const bodies = ear.received.filter((one) => one[0] === type).sort((a, b) => b.length - a.length)
      if (type === FrameType.response && STEPS_WITH_UNRECORDED_RESPONSE.has(name)) continue
      for (const [i, body] of bodies.slice(0, type === FrameType.response ? undefined : 1).entries())
        samples.push({
          name: `${label} ${name}${i === 0 ? '' : ` ${i + 1}`}`.trim(),
          bytes: withoutCounts(body),
        })
    }
  }
  for (const [name, what] of make(client, ear)) await hear(name, what)

  peer.learns = true
  await time.advance(7000)
  await hear('stats', () => client.stats())
  await hear('', async () => {
    await node.learn(encodeTopology({ ...topology, epoch: 2 as Epoch }, 'node'))
    await time.advance(100)
  })
  await hear('', async () => core.close())
  samples.push(...peerSamples(peer.received))
  return samples.map(({ name, bytes }) => ({ name, bytes: withoutIncarnation(bytes, core.incarnation) }))
}

const SYNC_NAMES: ReadonlyMap<number, string> = new Map<number, string>([
  [FrameType.syncBegin, 'SYNC_BEGIN of entries'],
  [FrameType.syncIds, 'SYNC_IDS'],
  [FrameType.syncRange, 'SYNC_RANGE'],
  [FrameType.syncEnd, 'SYNC_END'],
])
const EFFECTS: ReadonlyMap<number, string> = new Map(
  Object.entries(EffectKind).map(([name, kind]) => [kind, name]),
)
/**
 * The number of leading bytes to record from a REPLICATE frame. They cover the frame's type, number and time, the
 * session count, and the id of the first client session.
 */
const LOG_HEAD_BYTES = 22
/**
 * The number of leading bytes of a SYNC_END frame that all releases read. The samples in frames.txt cover the rest of
 * the frame.
 */
const SYNC_END_BYTES = 11
/**
 * The maximum number of log records of one kind to keep as samples. The limit is high enough for the relevant `set`
 * calls in the first partition, and leaves out the later `set` calls that only trigger evictions.
 */
const SETS_MAX = 6

/**
 * Converts the frames that the peer received into samples. REPLICATE frames are split into log records, because the
 * number of records per frame depends on timing.
 */
function peerSamples(received: readonly Uint8Array[]): Sample[] {
  const samples: Sample[] = []
  const counts = new Map<string, number>()
  for (const body of received) {
    const name = SYNC_NAMES.get(body[0] as number)
    if (name !== undefined)
      samples.push({ name, bytes: name === 'SYNC_END' ? body.slice(0, SYNC_END_BYTES) : body })
    if (body[0] !== FrameType.replicate) continue
    const r = new ByteReader(body, 13)
    for (let sessions = r.varint(); sessions > 0; sessions--) {
      r.skip(8)
      // Skips the session's optional idle time, which follows a two-byte marker.
      if (body[r.at] === 0x80 && body[r.at + 1] === 0) r.reset(body, r.at + 2).varint()
      r.varint()
    }
    if (samples.length === 0)
      samples.push({ name: 'REPLICATE head', bytes: body.slice(0, LOG_HEAD_BYTES).fill(0, 1, 13) })
    while (r.remaining > 0) {
      const start = r.at
      r.varint()
      r.varint()
      r.uint48()
      r.varint()
      const effect = r.blob()
      const kind = EFFECTS.get(effect[0] as number) ?? `effect ${effect[0]}`
      const count = (counts.get(kind) ?? 0) + 1
      counts.set(kind, count)
      const record = body.slice(start, r.at)
      // Sets the sequence numbers of eviction and expiry records to zero, because the test does not control when the
      // node writes these records.
      const isOwn = effect[0] === EffectKind.evicted || effect[0] === EffectKind.expired
      if (isOwn) record.fill(0, 2, 8)
      if (count <= (isOwn ? 1 : SETS_MAX)) samples.push({ name: `log ${kind} ${count}`, bytes: record })
    }
  }
  return samples
}

/** The steps whose responses are not recorded, because they contain human-readable text or statistics. */
const STEPS_WITH_UNRECORDED_RESPONSE: ReadonlySet<string> = new Set(['stats', 'increment of a text'])

export type Step = readonly [name: string, run: () => Promise<unknown>]

function messageSteps(client: CacheClient): Step[] {
  const channel = keyIn(0, 'news')
  let close = async (): Promise<void> => {}
  return [
    [
      'subscribe',
      async () => {
        const subscription = await client.subscribe(channel, () => {})
        close = () => subscription.close()
      },
    ],
    ['subscribe to a pattern', () => client.subscribe({ pattern: 'news-?' }, () => {})],
    ['publish', () => Promise.all([client.publish(channel, 'hello'), client.publish(channel, { x: 1 })])],
    ['publish to nobody', () => client.publish('none', 'hello')],
    ['unsubscribe', () => close()],
  ]
}

function steps(client: CacheClient, ear: FrameRecorder): Step[] {
  const key = keyIn(0, 'key')
  const other = keyIn(1, 'key')
  const small = client.region('small')
  const abort = new Error('given up')
  /** Makes a call, and aborts it as soon as a frame of the given type has been sent. */
  const givenUp = (type: FrameType, call: (signal: AbortSignal) => Promise<unknown>): Promise<unknown> => {
    const controller = new AbortController()
    ear.after = { type, run: () => controller.abort(abort) }
    return call(controller.signal).catch(() => {})
  }
  const version = { partitionEpoch: 1, sequence: 300 }
  return [
    ['set with all', () => client.set(key, 'hello', { ttl: 60_000, tags: ['news', 'é'], durability: 'one' })],
    ['set bytes', () => client.set(key, Uint8Array.of(1, 2, 3), { timeout: 1500 })],
    ['set if absent', () => client.set(key, 'other', { when: 'absent' })],
    ['set if present', () => client.set(keyIn(0, 'none'), 'other', { when: 'present' })],
    ['set if of a version', () => client.set(key, 'other', { when: { version } })],
    ['get', () => client.get(key)],
    ['get of nothing', () => client.get(keyIn(0, 'none'), { read: 'majority', allowStale: true })],
    ['getEntry', () => client.getEntry(key)],
    ['has', () => client.has(key)],
    ['ttl', () => client.ttl(key)],
    ['expire', () => client.expire(key, 5000)],
    ['touch', () => client.touch(key)],
    ['scan', () => client.keys('k*')],
    ['increment', () => client.increment(keyIn(0, 'count'), 2, { initial: 5 })],
    ['set text', () => client.set(key, 'text')],
    ['increment of a text', () => client.increment(key).catch(() => {})],
    ['delete', () => client.delete(key)],
    ['set large', () => client.set(key, LARGE)],
    ['get large', () => client.get(key)],
    [
      'atomic',
      () =>
        client.atomic().check('{a}1', 'absent').set('{a}1', 1).increment('{a}2', 3).delete('{a}3').execute(),
    ],
    [
      'atomic in vain',
      () =>
        client
          .atomic()
          .check('{a}1', 'present')
          .check('{a}1', { value: 1 })
          .check('{a}1', { version })
          .set('{a}1', 2)
          .execute(),
    ],
    ['get given up', () => givenUp(FrameType.request, (signal) => client.get(key, { signal }))],
    ['upload given up', () => givenUp(FrameType.upload, (signal) => client.set(key, LARGE, { signal }))],
    [
      'get given up before it is sent',
      () => {
        const controller = new AbortController()
        const first = client.get(key, { signal: controller.signal }).catch(() => {})
        const second = client.get(key)
        controller.abort(abort)
        return Promise.all([first, second])
      },
    ],
    ['clear', () => client.clear()],
    ['set that expires', () => client.set(key, 'soon', { ttl: 1 })],
    [
      'set over the limit',
      async () => {
        for (const name of ['a', 'b', 'c', 'd']) await small.set(keyIn(0, name, 1), name)
      },
    ],
    ['set again', () => client.set(other, 'there', { tags: ['news'], durability: 'quorum' })],
    ['increment again', () => client.increment(keyIn(1, 'count'), 1, { durability: 'all' })],
  ]
}

function loadingSteps(client: CacheClient): Step[] {
  const key = keyIn(0, 'key')
  const graceful = { ttl: 60_000, grace: 5000, tags: ['news'] }
  const stale = { mode: 'stale', expireAfter: 4000 } as const
  let finish = (): void => {}
  const finished = new Promise<void>((resolve) => {
    finish = resolve
  })
  let abandon = (): void => {}
  const abandoned = new Promise<void>((resolve) => {
    abandon = resolve
  })
  const slow = async (): Promise<string> => {
    await finished
    return 'slow'
  }
  return [
    ['set with grace', () => client.set(key, 'hello', graceful)],
    ['set large with grace', () => client.set(keyIn(0, 'large'), LARGE, graceful)],
    ['getOrSet of an entry', () => client.getOrSet(key, () => 'none')],
    ['getOrSet of nothing', () => client.getOrSet(keyIn(0, 'new'), () => 'loaded', graceful)],
    ['getOrSet in vain', () => client.getOrSet(keyIn(0, 'none'), () => undefined)],
    ['get with tags', () => client.get(key, { tags: ['sport'] })],
    ['invalidateTags', () => client.invalidateTags(['news', 'sport'], stale)],
    [
      'getOrSet beside another',
      async () => {
        const first = client.getOrSet(key, slow, graceful)
        // Awaits another call, so that the two `getOrSet` requests are sent in separate frames.
        await client.has(keyIn(1, 'none'))
        await client.getOrSet(key, slow, graceful)
        finish()
        await first
      },
    ],
    [
      'getOrSet after another',
      async () => {
        const name = keyIn(0, 'after')
        const first = client.getOrSet(name, async () => undefined)
        const second = client.getOrSet(name, async () => undefined)
        await Promise.all([first, second])
      },
    ],
    [
      'getOrSet begun',
      () => {
        void client.getOrSet(keyIn(0, 'slow'), () => abandoned)
        return Promise.resolve()
      },
    ],
    [
      'getOrSet given up',
      async () => {
        abandon()
        await abandoned
      },
    ],
    ['invalidateTags of one', () => client.invalidateTags('news')],
    ['delete to stale', () => client.delete(key, { mode: 'stale' })],
  ]
}

/** Sets the frame and request numbers to zero, because they depend on how many frames came before. */
function withoutCounts(body: Uint8Array): Uint8Array {
  switch (body[0]) {
    case FrameType.request:
    case FrameType.response:
      return body.fill(0, 1, 9)
    case FrameType.cancel:
    case FrameType.uploadDrop:
      return body.fill(0, 1)
    case FrameType.upload:
    case FrameType.value:
      return body.fill(0, 1, 5).slice(0, PIECE_HEAD_BYTES)
    default:
      return body
  }
}

/** Replaces the node's incarnation with a constant, because each process chooses a new random incarnation. */
function withoutIncarnation(bytes: Uint8Array, incarnation: string): Uint8Array {
  const at = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).indexOf(incarnation)
  if (at >= 0) bytes.fill('b'.charCodeAt(0), at, at + incarnation.length)
  return bytes
}
