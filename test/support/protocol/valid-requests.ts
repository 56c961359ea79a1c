/**
 * Generates the bodies of valid frames of every kind that a client can send. The fuzz tests use them as starting
 * inputs.
 */

import { ByteWriter } from '../../../src/kernel/bytes.ts'
import { integerBetween, type Random, uniform } from '../../../src/kernel/random.ts'
import { writeAtomicCheck } from '../../../src/wire/atomic.ts'
import {
  beginFrame,
  FRAME_HEADROOM,
  FrameType,
  PROTOCOL_VERSION_MAX,
  PROTOCOL_VERSION_MIN,
} from '../../../src/wire/frames.ts'
import { encodeHello } from '../../../src/wire/handshake.ts'
import { specOf } from '../../../src/wire/operation-specs.ts'
import {
  beginRequest,
  Codec,
  Flag,
  hasGrace,
  hasInlineValue,
  Opcode,
  writeOperationId,
  writeOperationStart,
  writeTarget,
} from '../../../src/wire/operations.ts'
import { writeAsked } from '../../../src/wire/searches.ts'

/**
 * The size of a REQUEST header: the type byte, two 32-bit numbers, and the number of the client's first incomplete
 * write. That number is a varint, which takes one byte while it is below 128.
 */
export const REQUEST_HEADER_BYTES = 10

const encoder = new TextEncoder()
const TAGS = [encoder.encode('news'), encoder.encode('sport')]
const OPCODES = Object.values(Opcode)

export class RequestMaker {
  readonly #random: Random
  readonly #keys: Uint8Array[]
  readonly #partitions: number
  readonly #regions: number
  readonly #w: ByteWriter = new ByteWriter(4096)
  #number = 0
  #counter = 0
  uploads = 0

  constructor(random: Random, options: { keys: number; partitions: number; regions: number }) {
    this.#random = random
    this.#partitions = options.partitions
    this.#regions = options.regions
    // Every third key has the same hashtag, so that atomic groups and batches work on the same partition.
    this.#keys = Array.from({ length: options.keys }, (_, i) =>
      encoder.encode(i % 3 === 0 ? `{tag}${i}` : `k${i}`),
    )
  }

  /** Returns a REQUEST with one to six random operations. If `opcode` is given, all operations have that opcode. */
  request(opcode?: Opcode): Uint8Array {
    const w = this.#w
    w.clear()
    beginRequest(w, ++this.#number, integerBetween(this.#random, 0, 1 << 20), 1)
    for (let count = integerBetween(this.#random, 1, 6); count > 0; count--) {
      this.#operation(opcode ?? (OPCODES[integerBetween(this.#random, 0, OPCODES.length - 1)] as Opcode))
    }
    return w.bytes.slice(FRAME_HEADROOM, w.length)
  }

  /** Returns the UPLOAD frames of one value, followed by the REQUEST that stores the value. */
  uploaded(bytes: number): Uint8Array[] {
    const bodies: Uint8Array[] = []
    const uploadId = ++this.uploads
    for (let offset = 0; offset < bytes; offset += 60_000) {
      const w = new ByteWriter(64)
      beginFrame(w, FrameType.upload)
      w.uint32(uploadId)
      w.varint(bytes)
      w.varint(offset)
      w.raw(new Uint8Array(Math.min(60_000, bytes - offset)).fill(uploadId))
      bodies.push(w.bytes.slice(FRAME_HEADROOM, w.length))
    }
    bodies.push(this.request(Opcode.setUploaded))
    return bodies
  }

  /** Returns a random frame of a type that the node does not answer, such as CANCEL. */
  cancel(): Uint8Array {
    const w = new ByteWriter(64)
    if (uniform(this.#random) < 0.3) {
      const isAck = uniform(this.#random) < 0.5
      beginFrame(w, isAck ? FrameType.noticesAck : FrameType.used)
      for (let i = isAck ? 1 : integerBetween(this.#random, 0, 8); i > 0; i--)
        w.varint(integerBetween(this.#random, 0, 300))
      return w.bytes.slice(FRAME_HEADROOM, w.length)
    }
    // Both frame types have the same layout: a list of request ids or upload ids.
    beginFrame(w, uniform(this.#random) < 0.5 ? FrameType.cancel : FrameType.uploadDrop)
    for (let i = integerBetween(this.#random, 0, 8); i > 0; i--)
      w.uint32(integerBetween(this.#random, 0, 1 << 20))
    return w.bytes.slice(FRAME_HEADROOM, w.length)
  }

  #operation(opcode: Opcode): void {
    const random = this.#random
    const w = this.#w
    const timeoutMs = uniform(random) < 0.2 ? integerBetween(random, 1, 5000) : 0
    const durability = integerBetween(random, 0, 3) << 2
    switch (opcode) {
      case Opcode.get:
      case Opcode.getEntry:
      case Opcode.has:
      case Opcode.ttl:
      case Opcode.fetch: {
        const tags = uniform(random) < 0.2 ? Flag.tags : 0
        const near = [0, Flag.track, Flag.track | Flag.update][integerBetween(random, 0, 2)] as number
        writeOperationStart(w, opcode, tags | near | (integerBetween(random, 0, 3) << 2), timeoutMs)
        this.#target()
        if (tags) this.#tags()
        if (opcode !== Opcode.fetch) return
        w.uint8(integerBetween(random, 0, 2))
        w.varint(integerBetween(random, 0, 5000))
        return
      }
      case Opcode.lease:
        writeOperationStart(w, opcode, 0, timeoutMs)
        this.#target()
        w.varint(this.#token())
        w.varint(integerBetween(random, 0, 1))
        return
      case Opcode.invalidateTags:
      case Opcode.invalidateAnnounced:
      case Opcode.stamps:
      case Opcode.findPattern:
      case Opcode.findPrefix: {
        const hasTags = opcode === Opcode.invalidateTags || opcode === Opcode.invalidateAnnounced
        writeOperationStart(w, opcode, durability | (hasTags ? Flag.tags : 0), timeoutMs)
        w.varint(integerBetween(random, 0, this.#regions - 1))
        const partitions = Array.from({ length: integerBetween(random, 1, this.#partitions) }, (_, i) => i)
        writeAsked(w, partitions, () => integerBetween(random, 1, 2))
        if (opcode === Opcode.stamps) return
        if (!hasTags) {
          w.text(['', 'k', 'k1*'][integerBetween(random, 0, 2)] as string)
          return
        }
        w.varint(integerBetween(random, 0, 1) * 300)
        this.#tags()
        if (opcode === Opcode.invalidateAnnounced) w.blob(Uint8Array.of(1, 1, 1, 1))
        return
      }
      case Opcode.feed:
      case Opcode.import:
      case Opcode.announce:
      case Opcode.importTags:
      case Opcode.announcements:
      case Opcode.copy:
      case Opcode.siteStatus:
        writeOperationStart(w, opcode, 0, timeoutMs)
        w.varint(integerBetween(random, 0, this.#regions - 1))
        w.varint(0)
        w.varint(integerBetween(random, 0, this.#partitions - 1))
        w.blob(Uint8Array.of(0))
        return
      case Opcode.importUploaded:
        writeOperationStart(w, opcode, durability, timeoutMs)
        this.#target()
        w.varint(this.#id())
        w.blob(Uint8Array.of(0))
        w.uint32(this.uploads)
        return
      case Opcode.invalidate:
        writeOperationStart(w, opcode, Flag.tags, timeoutMs)
        w.varint(integerBetween(random, 0, this.#regions - 1))
        w.varint(0)
        w.varint(integerBetween(random, 0, this.#partitions - 1))
        w.varint(this.#id())
        w.varint(integerBetween(random, 0, 1) * 300)
        this.#tags()
        return
      case Opcode.set:
      case Opcode.setUploaded:
      case Opcode.fill:
      case Opcode.fillUploaded:
      case Opcode.rewrite:
      case Opcode.rewriteUploaded:
      case Opcode.store:
      case Opcode.storeUploaded:
      case Opcode.storeDeletion:
      case Opcode.amend:
      case Opcode.amendUploaded:
      case Opcode.settleRow:
        this.#write(opcode, durability, timeoutMs, true)
        return
      case Opcode.delete:
      case Opcode.getAndDelete:
      case Opcode.getAndTouch:
        this.#write(opcode, durability, timeoutMs, true)
        return
      case Opcode.expire:
      case Opcode.touch:
      case Opcode.increment:
        this.#write(opcode, durability, timeoutMs, false)
        if (opcode === Opcode.increment) {
          w.float64(integerBetween(random, -5, 5))
          w.float64(0)
        }
        return
      case Opcode.count:
        this.#write(opcode, durability, timeoutMs, false)
        for (const part of [integerBetween(random, -5, 5), 0, 0]) w.float64(part)
        w.uint8(integerBetween(random, 0, 1))
        return
      case Opcode.rateLimit:
        this.#write(opcode, durability, timeoutMs, false)
        w.uint8(integerBetween(random, 0, 2))
        for (const part of [5, 100, integerBetween(random, 0, 5), integerBetween(random, 0, 1) * 50])
          w.varint(part)
        return
      case Opcode.settle:
        this.#write(opcode, durability, timeoutMs, true)
        w.varint(0)
        w.uint8(integerBetween(random, 0, 5))
        return
      case Opcode.pending:
      case Opcode.findPending:
        writeOperationStart(w, opcode, 0, timeoutMs)
        w.varint(integerBetween(random, 0, this.#regions - 1))
        if (opcode === Opcode.findPending) writeAsked(w, [0], () => 1)
        else for (const part of [0, integerBetween(random, 0, this.#partitions - 1), 0]) w.varint(part)
        w.uint8(integerBetween(random, 1, 3))
        w.varint(integerBetween(random, 0, 1) * 100)
        return
      case Opcode.atomic:
        this.#atomic(durability, timeoutMs)
        return
      case Opcode.scan:
        writeOperationStart(w, opcode, 0, timeoutMs)
        w.varint(integerBetween(random, 0, this.#regions - 1))
        w.varint(0)
        w.varint(integerBetween(random, 0, this.#partitions - 1))
        w.varint(integerBetween(random, 0, 63))
        w.varint(integerBetween(random, 0, 4096))
        w.text(['', '*', 'k*', 'k?', '[a-k]*'][integerBetween(random, 0, 4)] as string)
        return
      case Opcode.clear:
        writeOperationStart(w, opcode, durability, timeoutMs)
        w.varint(integerBetween(random, 0, this.#regions - 1))
        w.varint(0)
        w.varint(integerBetween(random, 0, this.#partitions - 1))
        w.varint(this.#id())
        w.text(['', 'k1', '{tag}'][integerBetween(random, 0, 2)] as string)
        return
      case Opcode.turn:
        writeOperationStart(w, opcode, 0, timeoutMs)
        this.#target()
        // The token of a turn that is given up, the length of the turn, and the time to wait.
        for (const max of [1, 100, 100]) w.varint(integerBetween(random, 0, max))
        return
      case Opcode.publish:
        writeOperationStart(w, opcode, 0, timeoutMs)
        this.#target()
        w.varint(1)
        w.uint8(3)
        w.text('message')
        return
      case Opcode.subscribe:
        writeOperationStart(w, opcode, 0, timeoutMs)
        w.varint(integerBetween(random, 0, this.#regions - 1))
        w.varint(0)
        w.varint(integerBetween(random, 0, this.#partitions - 1))
        w.varint(integerBetween(random, 1, 20))
        w.uint8(integerBetween(random, 0, 1))
        w.text(['k1', 'k*'][integerBetween(random, 0, 1)] as string)
        return
      case Opcode.unsubscribe:
        writeOperationStart(w, opcode, 0, timeoutMs)
        w.varint(integerBetween(random, 1, 20))
        return
      case Opcode.watch:
        writeOperationStart(w, opcode, 0, timeoutMs)
        w.varint(integerBetween(random, 0, this.#regions - 1))
        w.varint(0)
        w.varint(integerBetween(random, 0, this.#partitions - 1))
        w.varint(integerBetween(random, 0, 200))
        w.uint8(integerBetween(random, 0, 1))
        w.text(['k1', 'k*'][integerBetween(random, 0, 1)] as string)
        w.varint(2)
        for (let i = 0; i < 2; i++) {
          w.varint(integerBetween(random, 0, this.#partitions - 1))
          for (let j = 0; j < 3; j++) w.varint(integerBetween(random, 0, 50))
        }
        return
      case Opcode.lock:
      case Opcode.unlock:
      case Opcode.extendLock:
        writeOperationStart(w, opcode, 0, timeoutMs)
        this.#target()
        if (opcode !== Opcode.extendLock) writeOperationId(w, this.#id(), '0123456789abcdef')
        // Depending on the opcode, these numbers are read as the time to live, the time to wait or the lock's token.
        w.varint(integerBetween(random, 1, 500))
        w.varint(integerBetween(random, 0, 100))
        return
      case Opcode.locks:
        writeOperationStart(w, opcode, 0, timeoutMs)
        w.varint(integerBetween(random, 0, this.#regions - 1))
        w.varint(0)
        w.varint(integerBetween(random, 0, this.#partitions - 1))
        w.varint(integerBetween(random, 0, 3))
        return
      case Opcode.stats:
        writeOperationStart(w, opcode, 0, 0)
        w.varint(integerBetween(random, 0, this.#regions - 1))
        return
      default:
        writeOperationStart(w, opcode, 0, 0)
        w.varint(3)
        w.raw(new Uint8Array(3))
    }
  }

  #write(opcode: Opcode, durability: number, timeoutMs: number, conditional: boolean): void {
    const random = this.#random
    const w = this.#w
    const isFill = opcode === Opcode.fill || opcode === Opcode.fillUploaded
    const isSet = hasInlineValue(opcode) || specOf(opcode).kind === 'uploaded-write'
    const condition = conditional && uniform(random) < 0.4 ? integerBetween(random, 1, 3) : 0
    const ttl = uniform(random) < 0.4 || opcode === Opcode.expire
    const tags = isSet && uniform(random) < 0.2
    writeOperationStart(
      w,
      opcode,
      durability | (condition << 4) | (ttl ? Flag.ttl : 0) | (tags ? Flag.tags : 0),
      timeoutMs,
    )
    this.#target()
    writeOperationId(w, this.#id())
    if (ttl) w.varint(integerBetween(random, 1, 500))
    if (condition === 3) {
      w.varint(1)
      w.varint(integerBetween(random, 0, 100))
    }
    if (!isSet) return
    if (tags) this.#tags()
    if (hasGrace(opcode)) w.varint(integerBetween(random, 0, 1) * 300)
    if (isFill) w.varint(this.#token())
    if (opcode === Opcode.amend || opcode === Opcode.amendUploaded) {
      w.text(`${integerBetween(random, 0, 2)}:`)
      for (const part of [integerBetween(random, 0, 1), integerBetween(random, 0, 100)]) w.varint(part)
    }
    w.uint8(Codec.bytes)
    if (hasInlineValue(opcode)) w.blob(new Uint8Array(integerBetween(random, 0, 40)))
    else w.uint32(this.uploads)
  }

  #tags(): void {
    this.#w.varint(TAGS.length)
    for (const tag of TAGS) this.#w.blob(tag)
  }

  /**
   * Returns a token for the lease to load an entry: either 0 for no lease, or a token that may have been granted in
   * epoch 1.
   */
  #token(): number {
    return uniform(this.#random) < 0.5 ? 0 : 2 ** 28 + integerBetween(this.#random, 1, 50)
  }

  #atomic(durability: number, timeoutMs: number): void {
    const random = this.#random
    const w = this.#w
    const key = this.#key(true)
    const checks = integerBetween(random, 0, 2)
    const mutations = integerBetween(random, 0, 3)
    writeOperationStart(w, Opcode.atomic, durability, timeoutMs)
    writeTarget(w, 0, 0, key, 0, key.length)
    writeOperationId(w, this.#id())
    w.varint(checks + mutations)
    for (let i = 0; i < checks; i++) {
      const checked = this.#key(true)
      const kind = (['absent', 'present', 'version', 'value'] as const)[integerBetween(random, 0, 3)]
      if (kind === 'version')
        writeAtomicCheck(w, 0, 0, checked, 0, checked.length, { kind, partitionEpoch: 1, sequence: 3 })
      else if (kind === 'value')
        writeAtomicCheck(w, 0, 0, checked, 0, checked.length, { kind, codec: 0, value: new Uint8Array(4) })
      else writeAtomicCheck(w, 0, 0, checked, 0, checked.length, { kind: kind ?? 'absent' })
    }
    for (let i = 0; i < mutations; i++) {
      const opcode = ([Opcode.set, Opcode.delete, Opcode.increment, Opcode.rateLimit] as const)[
        integerBetween(random, 0, 3)
      ]
      const changed = this.#key(true)
      writeOperationStart(w, opcode ?? Opcode.set, 0, 0)
      writeTarget(w, 0, 0, changed, 0, changed.length)
      w.varint(0)
      if (opcode === Opcode.set) {
        w.uint8(0)
        w.blob(new Uint8Array(integerBetween(random, 0, 20)))
      } else if (opcode === Opcode.increment) {
        w.float64(1)
        w.float64(0)
      } else if (opcode === Opcode.rateLimit) {
        w.uint8(integerBetween(random, 0, 2))
        for (const part of [2, 100, 1, 0]) w.varint(part)
      }
    }
  }

  #target(): void {
    const key = this.#key(false)
    writeTarget(this.#w, integerBetween(this.#random, 0, this.#regions - 1), 0, key, 0, key.length)
  }

  /** @param tagged whether to choose only among the keys with the hashtag, which share a partition */
  #key(tagged: boolean): Uint8Array {
    const at = integerBetween(this.#random, 0, this.#keys.length - 1)
    return this.#keys[tagged ? at - (at % 3) : at] as Uint8Array
  }

  #id(): number {
    return uniform(this.#random) < 0.5 ? 0 : 1 + (++this.#counter % 100)
  }
}

export function helloBody(
  session: string,
  lane: 'operations' | 'bulk' = 'operations',
  streamNumber = 1,
  token = '',
): Uint8Array {
  return encodeHello({
    versionMin: PROTOCOL_VERSION_MIN,
    versionMax: PROTOCOL_VERSION_MAX,
    lane,
    session,
    streamNumber,
    clusterId: '',
    clientName: 'test',
    token,
    timeoutMs: 1000,
  }).slice(FRAME_HEADROOM)
}
