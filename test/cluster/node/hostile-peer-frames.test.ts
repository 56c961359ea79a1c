/**
 * Tests a node whose peers send frames that no correct node would send. Such a peer can falsify the logs of the
 * partitions that it leads, but must not break the node. The node closes a stream at the first bad frame, and keeps the
 * effects of the earlier frames.
 */

import { describe, expect, it } from 'vitest'
import { ByteWriter } from '../../../src/kernel/bytes.ts'
import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import {
  EffectKind,
  writeEffectStart,
  writeKey,
  writeSetStart,
} from '../../../src/replication/log/effects.ts'
import { encodeTopology } from '../../../src/topology/codec.ts'
import { NOTE_TO_OLDER_RELEASES } from '../../../src/topology/feature-levels/older-releases.ts'
import { beginFrame, FRAME_HEADROOM, FrameType, finishFrame } from '../../../src/wire/frames.ts'
import { type ControlMessage, encodeControl } from '../../../src/wire/peers/control-frames.ts'
import {
  encodeAck,
  encodePeerWelcome,
  encodeResume,
  encodeStageState,
} from '../../../src/wire/peers/peer-frames.ts'
import { beginSyncFrame, writeListed } from '../../../src/wire/peers/replica-frames.ts'
import type { Lane } from '../../../src/wire/transport.ts'
import { LoneNode } from '../../support/clusters/lone-node.ts'
import { mutated, noise } from '../../support/generators/hostile-bytes.ts'
import { DirectStream } from '../../support/protocol/direct-stream.ts'
import { stageBody } from '../../support/protocol/stage-body.ts'
import { helloBody, RequestMaker } from '../../support/protocol/valid-requests.ts'
import { sized } from '../../support/runner/test-size.ts'
import { LogWitness } from '../../support/workloads/log-witness.ts'

const FRAMES = Number(process.env['HOSTILE_FRAMES'] ?? sized(3000, 650_000))
const SEED = Number(process.env['HOSTILE_SEED'] ?? 7)

/**
 * The error codes with which the node may end a stream. The value 'none' stands for a stream that ended without an
 * error because a newer stream replaced it. NOT_READY answers a stranger that asks for a tunnel.
 */
const REFUSALS = new Set([
  'PROTOCOL_ERROR',
  'WRONG_CLUSTER',
  'CONFIGURATION',
  'VERSION_MISMATCH',
  'NOT_READY',
  'none',
])
const encoder = new TextEncoder()

describe('a node whose peers send hostile frames', () => {
  it(`survives ${FRAMES} hostile frames`, async () => {
    const random = new SeededRandom(SEED)
    const witness = new LogWitness()
    const node = await LoneNode.serving({ memoryLimitBytes: 256 * 1024 * 1024 }, witness.log)
    const maker = new PeerFrames(node, random)
    let operations = node.fromA()
    let bulk = node.fromA('bulk')
    let control = node.fromA('control')
    const reopenIfClosed = (stream: DirectStream, lane: Lane): DirectStream => {
      if (!stream.closed) return stream
      refusals.add(stream.error?.code ?? 'none')
      stream.hangUp()
      return node.fromA(lane)
    }
    const refusals = new Set<string>()
    const client = new RequestMaker(random, { keys: 30, partitions: 6, regions: 1 })
    const reader = clientOf(node)
    const { stackTraceLimit } = Error
    for (let sent = 0; sent < FRAMES;) {
      // Turn stack traces off. Each bad frame creates an error, and capturing their stacks would dominate the run time.
      Error.stackTraceLimit = 0
      for (let i = 0; i < 2500; i++, sent++) {
        operations = reopenIfClosed(operations, 'operations')
        bulk = reopenIfClosed(bulk, 'bulk')
        control = reopenIfClosed(control, 'control')
        const dice = uniform(random)
        if (dice < 0.6) operations.handler?.frame(maker.replicate(uniform(random) < 0.85))
        else if (dice < 0.62) control.handler?.frame(maker.control(uniform(random) < 0.5))
        else if (dice < 0.64) operations.handler?.frame(noise(random, 100))
        else if (dice < 0.69) bulk.handler?.frame(maker.stage(uniform(random) < 0.7))
        else if (dice < 0.95) maker.answer(uniform(random) < 0.7)
        else if (dice < 0.96) {
          const stranger = new DirectStream()
          stranger.handler = node.core.accept('cluster', stranger, { address: 'stranger' })
          stranger.handler.frame(mutated(random, node.helloOfA('operations'), 1))
          if (stranger.closed) refusals.add(stranger.error?.code ?? 'none')
          stranger.hangUp()
        } else reader.handler?.frame(client.request())
        operations.take()
        bulk.take()
        control.take()
      }
      reader.take()
      Error.stackTraceLimit = stackTraceLimit
      await node.time.advance(20)
      expect(witness.bugs).toEqual([])
      expect(reader.error).toBeUndefined()
    }
    expect([...refusals].filter((code) => !REFUSALS.has(code))).toEqual([])
    expect(maker.resumes).toBeGreaterThan(0)
    expect(node.core.dataPlane?.replicator.backlog.end).toBeGreaterThan(FRAMES / 1000)
    operations.hangUp()
    bulk.hangUp()
    control.hangUp()
    reader.hangUp()
    for (const { stream } of node.dialed) stream.hangUp()
    await node.time.advance(5000)
    expect(witness.bugs).toEqual([])
    const { replicator, engine } = node.core.dataPlane ?? {}
    expect(replicator?.largeValuesIn.heldBytes).toBe(0)
    replicator?.close()
    expect(node.core.memory.held('backlog')).toBe(0)
    expect(engine?.stats.entries).toBeGreaterThan(0)
    node.core.close()
  })

  it('refuses a replication stream that is addressed to another incarnation of the node', async () => {
    const node = await LoneNode.serving()
    const greeted = (incarnation: string): DirectStream => {
      const stream = new DirectStream()
      stream.handler = node.core.accept('cluster', stream, { address: 'a' })
      stream.handler.frame(node.helloOfA('operations', incarnation))
      return stream
    }
    expect(greeted(node.core.incarnation).closed).toBe(false)
    const refused = greeted('bbbbbbbbbbbbbbbb')
    expect([refused.closed, refused.error?.code]).toEqual([true, 'UNAVAILABLE'])
    node.core.close()
  })

  it('adopts a corrupted topology only if it can serve clients with that topology', async () => {
    const random = new SeededRandom(SEED)
    const witness = new LogWitness()
    let adopted = 0
    for (let i = 0; i < sized(15, 1000); i++) {
      const node = await LoneNode.open({}, witness.log)
      await node.learn(
        mutated(random, encodeTopology(node.topology, 'node'), NOTE_TO_OLDER_RELEASES.length + 32),
      )
      expect(witness.bugs).toEqual([])
      const { state } = node.core.status()
      if (state !== 'starting') {
        adopted++
        // The node has adopted the topology, so it must handle a client's request without internal errors.
        const client = clientOf(node)
        client.handler?.frame(new RequestMaker(random, { keys: 5, partitions: 6, regions: 1 }).request())
        expect(witness.bugs).toEqual([])
      } else {
        // The rejected topology must have done no damage, so the node still adopts the correct topology.
        await node.learn(node.encoded)
        expect(node.core.status().state).toBe('serving')
      }
      node.core.close()
    }
    expect(adopted).toBeGreaterThan(0)
  })

  it('rejects a topology that lacks the hash key or names another cluster', async () => {
    const node = await LoneNode.open()
    expect((await node.learn(encodeTopology(node.topology, 'client'))).error?.code).toBe('PROTOCOL_ERROR')
    const other = encodeTopology({ ...node.topology, clusterName: 'another' }, 'node')
    expect((await node.learn(other)).error?.code).toBe('WRONG_CLUSTER')
    expect(node.core.status().state).toBe('starting')
    await node.learn(node.encoded)
    expect(node.core.status().state).toBe('serving')
    node.core.close()
  })
})

function clientOf(node: LoneNode): DirectStream {
  const reader = new DirectStream()
  reader.handler = node.core.accept('cache', reader, { address: 'reader' })
  reader.handler.frame(helloBody('00000000000000aa'))
  return reader
}

/** Generates random frames of a peer, either valid or corrupted. */
class PeerFrames {
  readonly #node: LoneNode
  readonly #random: SeededRandom
  readonly #w: ByteWriter = new ByteWriter(4096)
  #frameNumber = 0
  #stageId = 0
  resumes = 0

  constructor(node: LoneNode, random: SeededRandom) {
    this.#node = node
    this.#random = random
  }

  /**
   * Returns a frame with one to four log records that continue the node's log. If `wrong` is true, some bytes after the
   * header are changed.
   */
  replicate(wrong: boolean): Uint8Array {
    const random = this.#random
    const w = this.#w
    beginFrame(w, FrameType.replicate)
    w.uint32(++this.#frameNumber)
    w.float64(this.#node.time.wallMs())
    w.varint(uniform(random) < 0.3 ? 1 : 0)
    if (w.bytes[w.length - 1] === 1) {
      w.uint32(integerBetween(random, 0, 20))
      w.uint32(0)
      w.varint(integerBetween(random, 0, 50))
    }
    const partition = 3 * integerBetween(random, 0, 1)
    let sequence = this.#node.core.dataPlane?.replicator.replica(partition)?.lastSequence ?? 0
    for (let records = integerBetween(random, 1, 4); records > 0; records--) {
      const effect = new ByteWriter(64)
      this.#effect(effect, true)
      w.varint(partition)
      w.varint(1)
      w.uint48(++sequence)
      w.varint(1)
      w.varint(effect.length)
      w.raw(effect.bytes, 0, effect.length)
    }
    const body = w.bytes.slice(FRAME_HEADROOM, w.length)
    return wrong ? mutated(random, body, 14) : body
  }

  stage(wrong: boolean): Uint8Array {
    const random = this.#random
    const total = integerBetween(random, 65_537, 70_000)
    const first = uniform(random) < 0.6
    if (first) this.#stageId++
    const offset = first ? 0 : 60_000
    const chunk = new Uint8Array(first ? 60_000 : total - 60_000)
    const body = stageBody(this.#stageId, total, offset, chunk)
    if (uniform(random) < 0.1)
      return encodeStageState(FrameType.stageDrop, this.#stageId, false).slice(FRAME_HEADROOM)
    return wrong ? mutated(random, body.subarray(0, 2000), 1) : body
  }

  /**
   * Returns a random control-plane message, such as a consensus proposal. The message is corrupted if `wrong` is true.
   */
  control(wrong: boolean): Uint8Array {
    const random = this.#random
    const slot = integerBetween(random, 1, 3)
    const ballot = { round: integerBetween(random, 0, 5), proposer: 'a/aaaaaaaaaaaaaaaa' }
    const value = new Uint8Array(integerBetween(random, 0, 20))
    const messages: ControlMessage[] = [
      { kind: 'prepare', slot, ballot },
      // Some of these messages carry `value`, a made-up consensus value that no majority has accepted. A single peer
      // must not be able to declare that value decided.
      { kind: 'contact', round: slot, epoch: 1 },
      { kind: 'propose', change: value },
      { kind: 'fetch', epoch: integerBetween(random, 0, 2) },
      { kind: 'record', topology: this.#node.encoded },
      { kind: 'found', topology: this.#node.encoded },
      { kind: 'decided', slot, value },
      { kind: 'vote', vote: { kind: 'accepted', slot, ballot, voter: 'a/' } },
    ]
    const message = messages[integerBetween(random, 0, messages.length - 1)] as ControlMessage
    const body = encodeControl(message).slice(FRAME_HEADROOM)
    return wrong ? mutated(random, body, 1) : body
  }

  /** Sends a random reply to the node, on one of the streams that the node has opened to its peers. */
  answer(wrong: boolean): void {
    const random = this.#random
    const open = this.#node.dialed.filter(({ stream }) => !stream.closed)
    this.#node.dialed.splice(0, this.#node.dialed.length, ...open)
    const one = open[integerBetween(random, 0, open.length - 1)]
    if (one === undefined) return
    one.stream.take()
    let body: Uint8Array
    const dice = uniform(random)
    if (dice < 0.2) {
      body = encodePeerWelcome({
        version: 13,
        nodeId: one.address === '10.0.0.1:7401' ? 'a' : 'c',
        incarnation: 'aaaaaaaaaaaaaaaa',
        diskId: '',
        clusterId: this.#node.topology.clusterId,
        epoch: 1,
      })
    } else if (dice < 0.4) {
      this.resumes++
      body = encodeResume(
        [1, 4].map((partition) => ({
          partition,
          partitionEpoch: 1,
          lastSequence: integerBetween(random, 0, 20),
        })),
      )
    } else if (dice < 0.9) {
      const rejected = Array.from({ length: integerBetween(random, 0, 2) }, () => ({
        partition: integerBetween(random, 0, 5),
        reason: integerBetween(random, 1, 5),
        partitionEpoch: 1,
        lastSequence: integerBetween(random, 0, 30),
      }))
      body = encodeAck(integerBetween(random, 0, 2000), rejected)
    } else if (dice < 0.93) {
      const w = new ByteWriter(128)
      const name = { partition: integerBetween(random, 0, 5), partitionEpoch: 1, session: 1, attempt: 1 }
      beginSyncFrame(w, FrameType.syncHeld, name)
      for (let left = integerBetween(random, 0, 5); left > 0; left--)
        writeListed(w, random.uint32(), integerBetween(random, 1, 3), integerBetween(random, 0, 30))
      body = finishFrame(w)
    } else {
      body = encodeStageState(FrameType.staged, integerBetween(random, 0, 10), uniform(random) < 0.7)
    }
    const bare = body.slice(FRAME_HEADROOM)
    one.stream.handler?.frame(wrong ? mutated(random, bare, 1) : bare)
  }

  #effect(w: ByteWriter, mayBatch: boolean): void {
    const random = this.#random
    const key = encoder.encode(`k${integerBetween(random, 0, 30)}`)
    const id =
      mayBatch && uniform(random) < 0.5
        ? {
            sessionLow: integerBetween(random, 0, 20),
            sessionHigh: 0,
            counter: integerBetween(random, 1, 60),
          }
        : undefined
    const dice = integerBetween(random, 0, mayBatch ? 6 : 4)
    if (dice <= 2) {
      const fields = {
        codec: 0,
        createdAtMs: this.#node.time.wallMs(),
        expiresAtMs: dice === 0 ? this.#node.time.wallMs() + 500 : 0,
        graceMs: 0,
        tagCount: dice === 1 ? 1 : 0,
        tags: Uint8Array.from([2, 65, 66]),
        tagsStart: 0,
        tagsEnd: 3,
      }
      const staged = mayBatch && dice === 2 && uniform(random) < 0.1
      writeSetStart(w, id, Number.NaN, 0, key, 0, key.length, fields, staged)
      if (staged) w.uint32(this.#stageId)
      else w.blob(new Uint8Array(integerBetween(random, 0, 30)))
    } else if (dice <= 4) {
      const kinds = [EffectKind.deleted, EffectKind.evicted, EffectKind.expired, EffectKind.expiry]
      const kind = kinds[integerBetween(random, 0, 3)] as number
      writeEffectStart(w, kind, id, Number.NaN)
      writeKey(w, 0, key, 0, key.length)
      if (kind === EffectKind.expiry) w.float64(this.#node.time.wallMs() + 1000)
    } else if (dice === 5) {
      writeEffectStart(w, EffectKind.clear, id, 3)
      writeKey(w, 0, key, 0, 2)
    } else {
      writeEffectStart(w, EffectKind.batch, id, Number.NaN)
      w.blob(Uint8Array.from([1, 0]))
      w.varint(3)
      for (let i = 0; i < 3; i++) this.#effect(w, false)
    }
  }
}
