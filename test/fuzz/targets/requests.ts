/**
 * The fuzz target for REQUEST frames, as a node parses them. Parsed operations are encoded again from a table of their
 * fields, which mirrors the table in docs/internals/wire-format.md.
 */

import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { RequestQueue } from '../../../src/server/request-queue.ts'
import { readAtomicMember } from '../../../src/wire/atomic.ts'
import { FRAME_HEADROOM } from '../../../src/wire/frames.ts'
import { SESSION } from '../../../src/wire/handshake.ts'
import { beginRequest, ConditionCode, Flag, Opcode, Operation } from '../../../src/wire/operations.ts'
import { RequestMaker } from '../../support/protocol/valid-requests.ts'
import { type Target, target } from '../target.ts'
import { golden } from './golden.ts'

type Part =
  | 'target'
  | 'id'
  | 'ttl'
  | 'condition'
  | 'tags'
  | 'value'
  | 'pattern'
  | 'key'
  | 'rest'
  | 'lock'
  | { readonly u8: NumberField }
  | { readonly u32: NumberField }
  | { readonly varint: NumberField }
  | { readonly f64: NumberField }
type NumberField = {
  [Name in keyof Operation]: Operation[Name] extends number ? Name : never
}[keyof Operation]

const u8 = (name: NumberField): Part => ({ u8: name })
const varint = (name: NumberField): Part => ({ varint: name })
const f64 = (name: NumberField): Part => ({ f64: name })
const WRITE: readonly Part[] = ['target', 'id', 'ttl']
const PLACE: readonly Part[] = [varint('regionId'), varint('partitionEpoch'), varint('partition')]
const SEARCHED: readonly Part[] = [varint('regionId'), varint('count'), 'rest']
const CHANGED: readonly Part[] = [...WRITE, 'condition']
const STORED: readonly Part[] = [...CHANGED, 'tags', varint('graceMs')]
const AMENDED: readonly Part[] = [
  ...STORED,
  'pattern',
  varint('replacedEpoch'),
  varint('replacedSequence'),
  u8('codec'),
]
const FILLED: readonly Part[] = [...STORED, varint('token'), u8('codec')]

const PARTS: Readonly<Record<number, readonly Part[]>> = {
  [Opcode.get]: ['target', 'tags'],
  [Opcode.getEntry]: ['target', 'tags'],
  [Opcode.has]: ['target', 'tags'],
  [Opcode.ttl]: ['target', 'tags'],
  [Opcode.fetch]: ['target', 'tags', u8('mode'), varint('leaseMs')],
  [Opcode.lease]: ['target', varint('token'), varint('leaseMs'), 'tags'],
  [Opcode.set]: [...CHANGED, 'tags', u8('codec'), 'value'],
  [Opcode.setUploaded]: [...CHANGED, 'tags', u8('codec'), { u32: 'uploadId' }],
  [Opcode.delete]: CHANGED,
  [Opcode.expire]: WRITE,
  [Opcode.touch]: WRITE,
  [Opcode.increment]: [...WRITE, f64('by'), f64('initial')],
  [Opcode.atomic]: [...WRITE, varint('count'), 'rest'],
  [Opcode.fill]: [...FILLED, 'value'],
  [Opcode.fillUploaded]: [...FILLED, { u32: 'uploadId' }],
  [Opcode.rewrite]: [...CHANGED, 'tags', u8('codec'), 'value'],
  [Opcode.rewriteUploaded]: [...CHANGED, 'tags', u8('codec'), { u32: 'uploadId' }],
  [Opcode.scan]: [...PLACE, varint('bucket'), varint('bytesMax'), 'pattern'],
  [Opcode.clear]: [...PLACE, 'id', 'pattern'],
  [Opcode.stats]: [varint('regionId')],
  [Opcode.invalidate]: [...PLACE, 'id', varint('graceMs'), 'tags'],
  [Opcode.publish]: ['target', varint('count'), 'rest'],
  [Opcode.subscribe]: [...PLACE, varint('subscription'), u8('mode'), 'key'],
  [Opcode.unsubscribe]: [varint('subscription')],
  [Opcode.watch]: [...PLACE, varint('leaseMs'), u8('mode'), 'key', varint('count'), 'rest'],
  [Opcode.lock]: ['target', 'lock'],
  [Opcode.unlock]: ['target', 'lock'],
  [Opcode.extendLock]: ['target', 'lock'],
  [Opcode.turn]: ['target', varint('token'), varint('leaseMs'), varint('windowMs')],
  [Opcode.locks]: [...PLACE, varint('count')],
  [Opcode.invalidateTags]: [...SEARCHED, varint('graceMs'), 'tags'],
  [Opcode.findPattern]: [...SEARCHED, 'pattern'],
  [Opcode.findPrefix]: [...SEARCHED, 'pattern'],
  [Opcode.stamps]: [...SEARCHED],
  [Opcode.store]: [...STORED, u8('codec'), 'value'],
  [Opcode.storeUploaded]: [...STORED, u8('codec'), { u32: 'uploadId' }],
  [Opcode.storeDeletion]: CHANGED,
  [Opcode.amend]: [...AMENDED, 'value'],
  [Opcode.amendUploaded]: [...AMENDED, { u32: 'uploadId' }],
  [Opcode.settleRow]: [...STORED, u8('codec'), 'value'],
  [Opcode.settle]: [...STORED, u8('mode')],
  [Opcode.pending]: [...PLACE, varint('bucket'), u8('mode'), varint('leaseMs')],
  [Opcode.findPending]: [...SEARCHED, u8('mode'), varint('leaseMs')],
  [Opcode.feed]: [...PLACE, 'value'],
  [Opcode.import]: [...PLACE, 'value'],
  [Opcode.announce]: [...PLACE, 'value'],
  [Opcode.importTags]: [...PLACE, 'value'],
  [Opcode.announcements]: [...PLACE, 'value'],
  [Opcode.copy]: [...PLACE, 'value'],
  [Opcode.siteStatus]: [...PLACE, 'value'],
  [Opcode.importUploaded]: [...WRITE, 'pattern', { u32: 'uploadId' }],
  [Opcode.invalidateAnnounced]: [...SEARCHED, varint('graceMs'), 'tags', 'pattern'],
  [Opcode.getAndDelete]: CHANGED,
  [Opcode.getAndTouch]: CHANGED,
  [Opcode.count]: [...CHANGED, f64('by'), f64('initial'), f64('floor'), u8('mode')],
  [Opcode.rateLimit]: [
    ...WRITE,
    u8('mode'),
    varint('limit'),
    varint('windowMs'),
    varint('cost'),
    varint('blockMs'),
  ],
}

interface ReadFrame {
  readonly frameNumber: number
  readonly firstIncomplete: number
  /** The operations of the frame, encoded again after parsing. */
  readonly operations: readonly Uint8Array[]
}

/** Encodes an operation again from its parsed fields. */
function encodeOperation(op: Operation, body: Uint8Array): Uint8Array {
  const w = new ByteWriter(64)
  w.uint8(op.opcode)
  w.uint8(op.flags)
  if (op.flags & Flag.timeout) w.varint(op.timeoutMs)
  for (const part of partsOf(op)) writePart(w, part, op, body)
  return w.toBytes()
}

/** The flags of a message operation can change its layout. */
function partsOf({ opcode, flags }: Operation): readonly Part[] {
  const parts = PARTS[opcode] ?? []
  if (opcode === Opcode.publish && flags & Flag.uploadedMessage)
    return ['target', u8('codec'), { u32: 'uploadId' }]
  if (opcode === Opcode.subscribe && flags & Flag.weight) return [...parts, { u32: 'weight' }]
  if (opcode === Opcode.unsubscribe && flags & Flag.moved) return [...parts, varint('count'), 'rest']
  return parts
}

function writePart(w: ByteWriter, part: Part, op: Operation, body: Uint8Array): void {
  if (typeof part === 'object') {
    if ('u8' in part) w.uint8(op[part.u8])
    else if ('u32' in part) w.uint32(op[part.u32])
    else if ('f64' in part) w.float64(op[part.f64])
    else w.varint(op[part.varint])
    return
  }
  switch (part) {
    case 'target':
      w.varint(op.regionId)
      w.varint(op.partitionEpoch)
      w.blob(body.subarray(op.keyStart, op.keyEnd))
      return
    case 'key':
      w.blob(body.subarray(op.keyStart, op.keyEnd))
      return
    case 'id':
      if (op.flags & Flag.session) SESSION.write(w, op.session)
      w.varint(op.counter)
      return
    case 'ttl':
      if (op.flags & Flag.ttl) w.varint(op.ttlMs)
      return
    case 'condition':
      if (op.condition !== ConditionCode.version) return
      w.varint(op.conditionEpoch)
      w.varint(op.conditionSequence)
      return
    case 'tags':
      if (!(op.flags & Flag.tags)) return
      w.varint(op.tagCount)
      if (op.tagCount > 0) w.raw(body, op.tagsStart, op.tagsEnd)
      return
    case 'value':
      w.blob(body.subarray(op.valueStart, op.valueEnd))
      return
    case 'pattern':
      w.blob(body.subarray(op.patternStart, op.patternEnd))
      return
    case 'rest':
      w.raw(body, op.valueStart, op.valueEnd)
      return
    case 'lock':
      if (op.opcode !== Opcode.extendLock) {
        SESSION.write(w, op.session)
        w.varint(op.counter)
      }
      w.varint(op.opcode === Opcode.lock ? op.ttlMs : op.conditionEpoch)
      w.varint(op.opcode === Opcode.lock ? op.leaseMs : op.conditionSequence)
  }
}

/** Reads the members of an atomic group a second time, as the primary does. */
function readMembers(op: Operation, body: Uint8Array): void {
  const r = new ByteReader(body, op.valueStart, op.valueEnd)
  const member = new Operation()
  for (let left = op.count; left > 0; left--) readAtomicMember(r, member)
  if (r.remaining > 0) throw new Error('the members of an atomic group end before their end')
}

function samples(): Uint8Array[] {
  const maker = new RequestMaker(new SeededRandom(1), { keys: 12, partitions: 4, regions: 2 })
  const files = [
    'conversation.txt',
    'loading.txt',
    'messages.txt',
    'locks.txt',
    'watching.txt',
    'primitives.txt',
    'stores.txt',
  ]
  return [
    ...files.flatMap((file) => golden(file, 'REQUEST')),
    ...Array.from({ length: 60 }, () => maker.request()),
  ]
}

export const requests: Target = target<ReadFrame>({
  name: 'requests',
  headBytes: 10,
  samples,
  refusals: ['PROTOCOL_ERROR'],
  // Allow twice the default number of steps, because this target does extra work. It parses the members of atomic
  // groups twice, and encodes each parsed operation again for comparison.
  stepsPerByte: 16,
  read(body) {
    if (body[0] !== 0x02) return { frameNumber: 0, firstIncomplete: 0, operations: [] }
    const queue = new RequestQueue(16)
    queue.push(body)
    queue.nextFrame()
    const operations: Uint8Array[] = []
    while (queue.hasNext) {
      if (!queue.nextOperation()) continue
      const { op } = queue
      if (op.opcode === Opcode.atomic) readMembers(op, body)
      operations.push(encodeOperation(op, body))
    }
    return { frameNumber: queue.frameNumber, firstIncomplete: queue.firstIncomplete, operations }
  },
  write({ frameNumber, firstIncomplete, operations }) {
    const w = new ByteWriter(256)
    beginRequest(w, frameNumber, 0, firstIncomplete)
    for (const operation of operations) w.raw(operation)
    return w.toBytes().slice(FRAME_HEADROOM)
  },
})
