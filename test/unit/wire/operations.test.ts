/**
 * Tests that each operation in a REQUEST frame is decoded as it was written, and that malformed operations are refused.
 */

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { KEY_BYTES_MAX } from '../../../src/kernel/key.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { FRAME_HEADROOM, FrameType, openFrame, sealFrame } from '../../../src/wire/frames.ts'
import {
  beginRequest,
  ConditionCode,
  Flag,
  Opcode,
  Operation,
  readOperation,
  TAG_BYTES_MAX,
  TAGS_MAX,
  tagRanges,
  writeOperationId,
  writeOperationStart,
  writeTarget,
} from '../../../src/wire/operations.ts'
import { readAsked, writeAsked } from '../../../src/wire/searches.ts'
import { messageOf } from '../../support/clients/failures.ts'
import { mutated, noise } from '../../support/generators/hostile-bytes.ts'
import { sized } from '../../support/runner/test-size.ts'

/** The fields of one generated operation. The test writes these fields, and expects the reader to return them. */
interface Sample {
  readonly opcode: Opcode
  readonly regionId: number
  readonly partitionEpoch: number
  readonly key: Uint8Array
  readonly timeoutMs: number
  readonly durability: number
  readonly readKind: number
  readonly allowStale: boolean
  readonly session: string
  readonly counter: number
  readonly ttlMs: number
  readonly condition: number
  readonly conditionEpoch: number
  readonly conditionSequence: number
  readonly tags: readonly Uint8Array[]
  readonly codec: number
  readonly value: Uint8Array
  readonly uploadId: number
  readonly by: number
  readonly initial: number
  readonly count: number
  readonly bucket: number
  readonly mode: number
  readonly leaseMs: number
  readonly graceMs: number
  readonly token: number
}

const READS: readonly Opcode[] = [Opcode.get, Opcode.getEntry, Opcode.has, Opcode.ttl, Opcode.fetch]
const FILLS: readonly Opcode[] = [Opcode.fill, Opcode.fillUploaded]
const AMENDS: readonly Opcode[] = [Opcode.amend, Opcode.amendUploaded]
const STORES: readonly Opcode[] = [Opcode.store, Opcode.storeUploaded, Opcode.settleRow, ...AMENDS]
const SETS: readonly Opcode[] = [
  Opcode.set,
  Opcode.setUploaded,
  Opcode.rewrite,
  Opcode.rewriteUploaded,
  ...FILLS,
  ...STORES,
]
const UPLOADED: readonly Opcode[] = [
  Opcode.setUploaded,
  Opcode.fillUploaded,
  Opcode.rewriteUploaded,
  Opcode.storeUploaded,
  Opcode.amendUploaded,
]
/** Operations that may name tags. */
const TAGGED: readonly Opcode[] = [...READS, ...SETS, Opcode.invalidate, Opcode.settle]
const CONDITIONAL: readonly Opcode[] = [
  ...SETS,
  Opcode.delete,
  Opcode.storeDeletion,
  Opcode.settle,
  Opcode.getAndDelete,
  Opcode.getAndTouch,
  Opcode.count,
]
const WITHOUT_FLAGS: readonly Opcode[] = [Opcode.scan, Opcode.stats, Opcode.none, Opcode.lease, Opcode.turn]

/**
 * Describes an operation with a special body layout: how to write the body, and which fields to compare after reading
 * it.
 */
interface OwnBody {
  write(w: ByteWriter, sample: Sample): void
  expected(sample: Sample): readonly unknown[]
  read(op: Operation, body: Uint8Array): readonly unknown[]
}

const keyOf = (op: Operation, body: Uint8Array): Uint8Array => body.slice(op.keyStart, op.keyEnd)
const clientOf = ({ session }: Sample): string => session || 'f'.repeat(16)
const target = (w: ByteWriter, { regionId, partitionEpoch, key }: Sample): void =>
  writeTarget(w, regionId, partitionEpoch, key, 0, key.length)
const varints = (w: ByteWriter, values: readonly number[]): void => {
  for (const value of values) w.varint(value)
}

const KEY_SEARCH: OwnBody = {
  write: (w, { regionId, count, key }) => {
    w.varint(regionId)
    writeAsked(w, [count, 2 * count + 1], (partition) => partition + 1)
    w.blob(key)
  },
  expected: ({ count, key }) => [
    [count, 2 * count + 1].map((partition) => ({ partition, partitionEpoch: partition + 1 })),
    key,
  ],
  read: (op, body) => [readAsked(op, body, 1024), body.slice(op.patternStart, op.patternEnd)],
}

const SITE_REQUEST: OwnBody = {
  write: (w, { regionId, partitionEpoch, count, value }) => {
    varints(w, [regionId, partitionEpoch, count])
    w.blob(value)
  },
  expected: ({ count, value }) => [count, value],
  read: (op, body) => [op.partition, body.slice(op.valueStart, op.valueEnd)],
}

const OWN_BODIES: ReadonlyMap<Opcode, OwnBody> = new Map([
  [
    Opcode.publish,
    {
      write: (w, sample) => {
        target(w, sample)
        w.varint(1)
        w.uint8(sample.codec)
        w.blob(sample.value)
      },
      expected: ({ key, codec }) => [key, 1, codec],
      read: (op, body) => [keyOf(op, body), op.count, body[op.valueStart]],
    },
  ],
  [
    Opcode.subscribe,
    {
      write: (w, { regionId, partitionEpoch, count, uploadId, mode, key }) => {
        varints(w, [regionId, partitionEpoch, count, uploadId])
        w.uint8(mode)
        w.blob(key)
      },
      expected: ({ key, count, uploadId, mode }) => [key, count, uploadId, mode],
      read: (op, body) => [keyOf(op, body), op.partition, op.subscription, op.mode],
    },
  ],
  [
    Opcode.unsubscribe,
    {
      write: (w, { uploadId }) => w.varint(uploadId),
      expected: ({ uploadId }) => [uploadId],
      read: (op) => [op.subscription],
    },
  ],
  [
    Opcode.watch,
    {
      write: (w, { regionId, partitionEpoch, count, leaseMs, mode, key, token }) => {
        varints(w, [regionId, partitionEpoch, count, leaseMs])
        w.uint8(mode)
        w.blob(key)
        varints(w, [1, count, 3, token, 0])
      },
      expected: ({ key, count, leaseMs, mode }) => [key, count, leaseMs, mode, 1],
      read: (op, body) => [keyOf(op, body), op.partition, op.leaseMs, op.mode, op.count],
    },
  ],
  [
    Opcode.lock,
    {
      write: (w, sample) => {
        target(w, sample)
        writeOperationId(w, sample.counter, clientOf(sample))
        varints(w, [sample.graceMs, sample.leaseMs])
      },
      expected: (sample) => [sample.key, clientOf(sample), sample.counter, sample.graceMs, sample.leaseMs],
      read: (op, body) => [keyOf(op, body), op.session, op.counter, op.ttlMs, op.leaseMs],
    },
  ],
  [
    Opcode.unlock,
    {
      write: (w, sample) => {
        target(w, sample)
        writeOperationId(w, sample.counter, clientOf(sample))
        varints(w, [sample.conditionEpoch, sample.conditionSequence])
      },
      expected: (sample) => [sample.key, clientOf(sample), sample.conditionEpoch, sample.conditionSequence],
      read: (op, body) => [keyOf(op, body), op.session, op.conditionEpoch, op.conditionSequence],
    },
  ],
  [
    Opcode.extendLock,
    {
      write: (w, sample) => {
        target(w, sample)
        varints(w, [sample.conditionEpoch, sample.conditionSequence])
      },
      expected: ({ key, conditionEpoch, conditionSequence }) => [key, conditionEpoch, conditionSequence],
      read: (op, body) => [keyOf(op, body), op.conditionEpoch, op.conditionSequence],
    },
  ],
  [
    Opcode.locks,
    {
      write: (w, { regionId, partitionEpoch, count, uploadId }) =>
        varints(w, [regionId, partitionEpoch, count, uploadId]),
      expected: ({ count, uploadId }) => [count, uploadId],
      read: (op) => [op.partition, op.count],
    },
  ],
  [
    Opcode.invalidateTags,
    {
      write: (w, { regionId, count, partitionEpoch, graceMs }) =>
        varints(w, [regionId, 1, count, partitionEpoch, graceMs]),
      expected: ({ count: partition, partitionEpoch, graceMs }) => [[{ partition, partitionEpoch }], graceMs],
      read: (op, body) => [readAsked(op, body, 1024), op.graceMs],
    },
  ],
  [
    Opcode.pending,
    {
      write: (w, { regionId, partitionEpoch, count, uploadId, mode, leaseMs }) =>
        varints(w, [regionId, partitionEpoch, count, uploadId, mode, leaseMs]),
      expected: ({ count, uploadId, mode, leaseMs }) => [count, uploadId, mode, leaseMs],
      read: (op) => [op.partition, op.bucket, op.mode, op.leaseMs],
    },
  ],
  [
    Opcode.findPending,
    {
      write: (w, { regionId, count, partitionEpoch, mode, leaseMs }) =>
        varints(w, [regionId, 1, count, partitionEpoch, mode, leaseMs]),
      expected: ({ count: partition, partitionEpoch, mode, leaseMs }) => [
        [{ partition, partitionEpoch }],
        mode,
        leaseMs,
      ],
      read: (op, body) => [readAsked(op, body, 1024), op.mode, op.leaseMs],
    },
  ],
  [Opcode.feed, SITE_REQUEST],
  [Opcode.import, SITE_REQUEST],
  [Opcode.announce, SITE_REQUEST],
  [Opcode.importTags, SITE_REQUEST],
  [Opcode.announcements, SITE_REQUEST],
  [Opcode.copy, SITE_REQUEST],
  [Opcode.siteStatus, SITE_REQUEST],
  [
    Opcode.importUploaded,
    {
      write: (w, sample) => {
        target(w, sample)
        w.varint(sample.counter)
        w.blob(sample.value)
        w.uint32(sample.uploadId)
      },
      expected: ({ key, value, uploadId }) => [key, value, uploadId],
      read: (op, body) => [keyOf(op, body), body.slice(op.patternStart, op.patternEnd), op.uploadId],
    },
  ],
  [
    Opcode.invalidateAnnounced,
    {
      write: (w, { regionId, count, partitionEpoch, graceMs, key }) => {
        varints(w, [regionId, 1, count, partitionEpoch, graceMs])
        w.blob(key)
      },
      expected: ({ graceMs, key }) => [graceMs, key],
      read: (op, body) => [op.graceMs, body.slice(op.patternStart, op.patternEnd)],
    },
  ],
  [
    Opcode.stamps,
    {
      write: (w, { regionId, count, partitionEpoch }) => varints(w, [regionId, 1, count, partitionEpoch]),
      expected: () => [1],
      read: (op) => [op.count],
    },
  ],
  [Opcode.findPattern, KEY_SEARCH],
  [Opcode.findPrefix, KEY_SEARCH],
] satisfies [Opcode, OwnBody][])

const bytes = (maxLength: number): fc.Arbitrary<Uint8Array> => fc.uint8Array({ maxLength })

const anySample: fc.Arbitrary<Sample> = fc.record<Sample>({
  opcode: fc.constantFrom(...Object.values(Opcode)),
  regionId: fc.integer({ min: 1, max: 10_000 }),
  partitionEpoch: fc.nat(),
  key: fc.uint8Array({ minLength: 1, maxLength: 40 }),
  timeoutMs: fc.oneof(fc.constant(0), fc.integer({ min: 1, max: 30_000 })),
  durability: fc.integer({ min: 0, max: 3 }),
  readKind: fc.integer({ min: 0, max: 5 }),
  allowStale: fc.boolean(),
  session: fc.oneof(
    fc.constant(''),
    fc.string({ unit: fc.constantFrom(...'0123456789abcdef'), minLength: 16, maxLength: 16 }),
  ),
  counter: fc.nat(),
  ttlMs: fc.oneof(fc.constant(-1), fc.nat()),
  condition: fc.integer({ min: 0, max: 3 }),
  conditionEpoch: fc.nat(),
  conditionSequence: fc.integer({ min: 0, max: 2 ** 48 - 1 }),
  // Excludes tags that begin with 0xff. The protocol reserves that byte as a marker, and no UTF-8 string begins with
  // it.
  tags: fc.array(
    bytes(20).filter(([first]) => first !== 0xff),
    { maxLength: 4 },
  ),
  codec: fc.integer({ min: 0, max: 255 }),
  value: bytes(300),
  uploadId: fc.integer({ min: 0, max: 0xffff_ffff }),
  by: fc.double({ noNaN: true }),
  initial: fc.double({ noNaN: true }),
  count: fc.nat(300),
  bucket: fc.integer({ min: 0, max: 63 }),
  mode: fc.integer({ min: 0, max: 2 }),
  leaseMs: fc.nat(),
  graceMs: fc.nat(),
  token: fc.maxSafeNat(),
})

function flagsOf(sample: Sample): number {
  const { opcode } = sample
  const tags = TAGGED.includes(opcode) && sample.tags.length > 0 ? Flag.tags : 0
  if (READS.includes(opcode)) return tags | (sample.readKind << 2) | (sample.allowStale ? Flag.allowStale : 0)
  if (WITHOUT_FLAGS.includes(opcode) || OWN_BODIES.has(opcode)) return 0
  const session = sample.session === '' ? 0 : Flag.session
  if (opcode === Opcode.clear || opcode === Opcode.invalidate) return session | tags
  let flags = session | (sample.durability << 2) | (sample.ttlMs >= 0 ? Flag.ttl : 0)
  if (CONDITIONAL.includes(opcode)) flags |= sample.condition << 4
  return flags | tags
}

function writeTags(w: ByteWriter, { tags }: Sample): void {
  if (tags.length === 0) return
  w.varint(tags.length)
  for (const tag of tags) w.blob(tag)
}

function write(w: ByteWriter, sample: Sample): void {
  const { opcode } = sample
  const session = sample.session === '' ? undefined : sample.session
  writeOperationStart(w, opcode, flagsOf(sample), sample.timeoutMs)
  if (opcode === Opcode.none) {
    w.blob(sample.value)
    return
  }
  const own = OWN_BODIES.get(opcode)
  if (own !== undefined) {
    own.write(w, sample)
    return
  }
  if (opcode === Opcode.stats) {
    w.varint(sample.regionId)
    return
  }
  if (opcode === Opcode.scan || opcode === Opcode.clear) {
    for (const part of [sample.regionId, sample.partitionEpoch, sample.count]) w.varint(part)
    if (opcode === Opcode.scan) {
      w.varint(sample.bucket)
      w.varint(sample.uploadId)
    } else {
      writeOperationId(w, sample.counter, session)
    }
    w.blob(sample.key)
    return
  }
  if (opcode === Opcode.invalidate) {
    for (const part of [sample.regionId, sample.partitionEpoch, sample.count]) w.varint(part)
    writeOperationId(w, sample.counter, session)
    w.varint(sample.graceMs)
    writeTags(w, sample)
    return
  }
  writeTarget(w, sample.regionId, sample.partitionEpoch, sample.key, 0, sample.key.length)
  if (opcode === Opcode.lease || opcode === Opcode.turn) {
    w.varint(sample.token)
    w.varint(sample.leaseMs)
    if (opcode === Opcode.turn) w.varint(sample.graceMs)
    return
  }
  if (READS.includes(opcode)) {
    writeTags(w, sample)
    if (opcode !== Opcode.fetch) return
    w.uint8(sample.mode)
    w.varint(sample.leaseMs)
    return
  }
  writeOperationId(w, sample.counter, session)
  if (sample.ttlMs >= 0) w.varint(sample.ttlMs)
  if (CONDITIONAL.includes(opcode) && sample.condition === ConditionCode.version) {
    w.varint(sample.conditionEpoch)
    w.varint(sample.conditionSequence)
  }
  if (SETS.includes(opcode)) {
    writeTags(w, sample)
    if (FILLS.includes(opcode)) {
      w.varint(sample.graceMs)
      w.varint(sample.token)
    }
    if (STORES.includes(opcode)) w.varint(sample.graceMs)
    if (AMENDS.includes(opcode)) {
      w.blob(sample.key)
      varints(w, [sample.count, sample.token])
    }
    w.uint8(sample.codec)
    if (UPLOADED.includes(opcode)) w.uint32(sample.uploadId)
    else w.blob(sample.value)
  } else if (opcode === Opcode.settle) {
    writeTags(w, sample)
    varints(w, [sample.graceMs, sample.mode])
  } else if (opcode === Opcode.increment) {
    w.float64(sample.by)
    w.float64(sample.initial)
  } else if (opcode === Opcode.atomic) {
    w.varint(sample.count)
  } else if (opcode === Opcode.count) {
    for (const part of [sample.by, sample.initial, -sample.by]) w.float64(part)
    w.uint8(sample.mode)
  } else if (opcode === Opcode.rateLimit) {
    w.uint8(sample.mode)
    for (const part of [sample.token, sample.leaseMs, sample.count, sample.graceMs]) w.varint(part)
  }
}

function expectSame(op: Operation, sample: Sample, body: Uint8Array): void {
  const { opcode } = sample
  const slice = (start: number, end: number): Uint8Array => body.slice(start, end)
  expect(op.opcode).toBe(opcode)
  expect(op.timeoutMs).toBe(sample.timeoutMs)
  if (opcode === Opcode.none) return
  const own = OWN_BODIES.get(opcode)
  if (own !== undefined) {
    expect(own.read(op, body)).toEqual(own.expected(sample))
    return
  }
  expect(op.regionId).toBe(sample.regionId)
  if (opcode === Opcode.stats) return
  expect(op.partitionEpoch).toBe(sample.partitionEpoch)
  if (opcode === Opcode.scan || opcode === Opcode.clear) {
    expect(op.partition).toBe(sample.count)
    expect(slice(op.patternStart, op.patternEnd)).toEqual(sample.key)
    if (opcode === Opcode.scan) expect([op.bucket, op.bytesMax]).toEqual([sample.bucket, sample.uploadId])
    else expect([op.session, op.counter]).toEqual([sample.session, sample.counter])
    return
  }
  if (TAGGED.includes(opcode)) {
    expect(op.tagCount).toBe(sample.tags.length)
    expect([...tagRanges(op, body)].map(({ start, end }) => slice(start, end))).toEqual(sample.tags)
  }
  if (opcode === Opcode.invalidate) {
    expect([op.partition, op.session, op.counter, op.graceMs]).toEqual([
      sample.count,
      sample.session,
      sample.counter,
      sample.graceMs,
    ])
    return
  }
  expect(slice(op.keyStart, op.keyEnd)).toEqual(sample.key)
  if (opcode === Opcode.turn) expect(op.windowMs).toBe(sample.graceMs)
  if (opcode === Opcode.lease || opcode === Opcode.turn) {
    expect([op.token, op.leaseMs]).toEqual([sample.token, sample.leaseMs])
    return
  }
  if (READS.includes(opcode)) {
    expect([op.readKind, (op.flags & Flag.allowStale) !== 0]).toEqual([sample.readKind, sample.allowStale])
    if (opcode === Opcode.fetch) expect([op.mode, op.leaseMs]).toEqual([sample.mode, sample.leaseMs])
    return
  }
  expect([op.session, op.counter, op.ttlMs, op.durability]).toEqual([
    sample.session,
    sample.counter,
    sample.ttlMs,
    sample.durability,
  ])
  if (CONDITIONAL.includes(opcode)) {
    expect(op.condition).toBe(sample.condition)
    if (sample.condition === ConditionCode.version) {
      expect([op.conditionEpoch, op.conditionSequence]).toEqual([
        sample.conditionEpoch,
        sample.conditionSequence,
      ])
    }
  }
  if (SETS.includes(opcode)) {
    expect(op.codec).toBe(sample.codec)
    if (FILLS.includes(opcode)) expect([op.graceMs, op.token]).toEqual([sample.graceMs, sample.token])
    if (UPLOADED.includes(opcode)) expect(op.uploadId).toBe(sample.uploadId)
    else expect(slice(op.valueStart, op.valueEnd)).toEqual(sample.value)
  }
  if (STORES.includes(opcode) || opcode === Opcode.settle) expect(op.graceMs).toBe(sample.graceMs)
  if (AMENDS.includes(opcode))
    expect([slice(op.patternStart, op.patternEnd), op.replacedEpoch, op.replacedSequence]).toEqual([
      sample.key,
      sample.count,
      sample.token,
    ])
  if (opcode === Opcode.settle) expect(op.mode).toBe(sample.mode)
  if (opcode === Opcode.increment) expect([op.by, op.initial]).toEqual([sample.by, sample.initial])
  if (opcode === Opcode.atomic) expect(op.count).toBe(sample.count)
  if (opcode === Opcode.count)
    expect([op.by, op.initial, op.floor, op.mode]).toEqual([
      sample.by,
      sample.initial,
      -sample.by,
      sample.mode,
    ])
  if (opcode === Opcode.rateLimit)
    expect([op.mode, op.limit, op.windowMs, op.cost, op.blockMs]).toEqual([
      sample.mode,
      sample.token,
      sample.leaseMs,
      sample.count,
      sample.graceMs,
    ])
}

/** The body of a REQUEST with these operations. */
function request(samples: readonly Sample[]): Uint8Array {
  const w = new ByteWriter(0)
  beginRequest(w, 7, 0xffff_fffe, 12)
  for (const sample of samples) write(w, sample)
  const message = w.take()
  sealFrame(message)
  return openFrame(message)
}

/** The size of the frame header, which consists of the type, frameNumber, firstRequestId and firstIncomplete. */
const HEADER_BYTES = 1 + 4 + 4 + 1

function readerAfterHeader(body: Uint8Array): ByteReader {
  const r = new ByteReader(body)
  expect([r.uint8(), r.uint32(), r.uint32(), r.varint()]).toEqual([FrameType.request, 7, 0xffff_fffe, 12])
  expect(r.at).toBe(HEADER_BYTES)
  return r
}

describe('operations', () => {
  it('are decoded from a frame in order, into one reused object', async () => {
    const op = new Operation()
    await fc.assert(
      fc.property(fc.array(anySample, { maxLength: 12 }), (samples) => {
        const body = request(samples)
        const r = readerAfterHeader(body)
        for (const sample of samples) {
          readOperation(r, op)
          expectSame(op, sample, body)
        }
        expect(r.remaining).toBe(0)
      }),
      { numRuns: sized(100, 500) },
    )
  })

  it('are refused if they are truncated at any point', async () => {
    const op = new Operation()
    await fc.assert(
      fc.property(anySample, fc.nat(), (sample, cut) => {
        const body = request([sample])
        const end = HEADER_BYTES + (cut % (body.length - HEADER_BYTES))
        const r = new ByteReader(body, HEADER_BYTES, end)
        expect(() => readOperation(r, op)).toThrow(expect.objectContaining({ code: 'PROTOCOL_ERROR' }))
      }),
      { numRuns: sized(100, 500) },
    )
  })

  it('the encoder rounds a fractional timeout up to at least one millisecond', () => {
    const w = new ByteWriter()
    writeOperationStart(w, Opcode.stats, 0, 0.1)
    w.varint(1)
    const op = new Operation()
    readOperation(new ByteReader(w.toBytes()), op)
    expect(op.timeoutMs).toBe(1)
  })
})

describe('a malformed request', () => {
  const refusal = (fill: (w: ByteWriter) => void): string => {
    const w = new ByteWriter(FRAME_HEADROOM)
    fill(w)
    return messageOf('PROTOCOL_ERROR', () => readOperation(new ByteReader(w.toBytes()), new Operation()))
  }
  const target = (w: ByteWriter, opcode: Opcode, flags = 0): void => {
    writeOperationStart(w, opcode, flags, 0)
    writeTarget(w, 1, 0, Uint8Array.of(65), 0, 1)
  }

  it('is refused if it has an unknown opcode', () => {
    const known = new Set<number>(Object.values(Opcode))
    for (let opcode = 0; opcode < 256; opcode++) {
      if (known.has(opcode)) continue
      const message = refusal((w) => {
        w.uint8(opcode)
        w.raw(new Uint8Array(64))
      })
      expect(message).toBe(`unknown opcode 0x${opcode.toString(16)}`)
    }
  })

  it('is refused if its key, pattern, tag or number of tags exceeds the limit', () => {
    expect(
      refusal((w) => {
        writeOperationStart(w, Opcode.get, 0, 0)
        writeTarget(w, 1, 0, new Uint8Array(4 * KEY_BYTES_MAX + 1), 0, 4 * KEY_BYTES_MAX + 1)
      }),
    ).toContain('a key of 4097 bytes')
    expect(
      refusal((w) => {
        writeOperationStart(w, Opcode.scan, 0, 0)
        for (let i = 0; i < 5; i++) w.varint(1)
        w.blob(new Uint8Array(KEY_BYTES_MAX + 1))
      }),
    ).toContain('a pattern of 1025 bytes')
    expect(
      refusal((w) => {
        target(w, Opcode.set, Flag.tags)
        w.varint(1)
        w.varint(TAGS_MAX + 1)
        w.raw(new Uint8Array(TAGS_MAX + 8))
      }),
    ).toContain(`at most ${TAGS_MAX}`)
    expect(
      refusal((w) => {
        target(w, Opcode.set, Flag.tags)
        w.varint(1)
        w.varint(1)
        w.blob(new Uint8Array(TAG_BYTES_MAX + 1))
        w.raw(new Uint8Array(8))
      }),
    ).toContain(`at most ${TAG_BYTES_MAX}`)
  })

  it('is refused if it announces a value that is longer than the frame', () => {
    expect(
      refusal((w) => {
        target(w, Opcode.set)
        w.varint(1)
        w.uint8(0)
        w.varint(2 ** 40)
      }),
    ).toContain('ends in the middle')
  })

  it('the decoder never returns offsets outside the frame', async () => {
    const random = new SeededRandom(3)
    const op = new Operation()
    const valid = (await fc.sample(anySample, { numRuns: 200, seed: 4 })).map((sample) =>
      request([sample, sample]),
    )
    let accepted = 0
    for (let i = 0; i < sized(4000, 200_000); i++) {
      const body = valid[i % valid.length] ?? new Uint8Array(0)
      const hostile = i % 4 === 0 ? noise(random, 60) : mutated(random, body, HEADER_BYTES)
      const r = new ByteReader(hostile, i % 4 === 0 ? 0 : HEADER_BYTES)
      try {
        while (r.remaining > 0) {
          const before = r.at
          readOperation(r, op)
          accepted++
          if (r.at <= before || r.at > hostile.length)
            throw new Error('the reader did not advance within the frame')
          if (op.keyEnd > hostile.length && READS.includes(op.opcode as Opcode))
            throw new Error('key outside')
          if (op.opcode === Opcode.set && op.valueEnd > hostile.length) throw new Error('value outside')
        }
      } catch (error) {
        if (!(error instanceof CacheError) || error.code !== 'PROTOCOL_ERROR') throw error
      }
    }
    // Checks that many inputs were accepted, because overly destructive mutations would test nothing.
    expect(accepted).toBeGreaterThan(sized(1000, 50_000))
  })
})
