/**
 * Fake nodes, for tests of how the client handles protocol faults. A test can inspect what arrived, hold answers back,
 * fail them, or replace their bytes. The nodes share their entries and give well-formed answers, but they ignore
 * conditions, tags, glob patterns, operation ids and prefixes. Features are tested on real nodes
 * (client-on-cluster.ts).
 */

import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { CacheError, type ErrorCode } from '../../../src/kernel/errors.ts'
import type {
  ClusterId,
  Epoch,
  Incarnation,
  NodeId,
  PartitionEpoch,
  RegionId,
} from '../../../src/kernel/ids.ts'
import { encodeTopology } from '../../../src/topology/codec.ts'
import type { NodeRecord, Topology } from '../../../src/topology/topology.ts'
import { locate, NO_RING } from '../../../src/topology/topology.ts'
import { isCheck, readAtomicMember } from '../../../src/wire/atomic.ts'
import {
  beginFrame,
  DOWNLOAD_CHUNK_BYTES,
  FrameType,
  finishFrame,
  INLINE_VALUE_BYTES_MAX,
  PROTOCOL_VERSION_MAX,
} from '../../../src/wire/frames.ts'
import { decodeHello, encodeError, encodeWelcome, type Hello } from '../../../src/wire/handshake.ts'
import type { LoopbackNetwork } from '../../../src/wire/loopback.ts'
import {
  BEFORE,
  Codec,
  FOLLOWS,
  Opcode,
  Operation,
  RECORD,
  readBefore,
  readOperation,
  readRecord,
  TIMED,
} from '../../../src/wire/operations.ts'
import { Status, writeErrorResult, writeResult } from '../../../src/wire/results.ts'
import type { FrameHandler, FrameStream, StreamService } from '../../../src/wire/transport.ts'
import { writeEntryMeta } from './entry-meta.ts'

/** The bucket number that marks the end of a partition's scan. */
const SCAN_END = 64

export interface FakeClusterOptions {
  readonly nodes?: number
  readonly partitions?: number
  readonly creditBytes?: number
  /** The protocol version that the nodes choose. */
  version?: number
}

interface Stored {
  codec: number
  value: Uint8Array
  sequence: number
}

/** An operation as it arrived, for assertions. */
export interface Received {
  readonly opcode: number
  readonly mode: number
  readonly key: string
  readonly counter: number
  readonly session: string
  readonly timeoutMs: number
  /** The operation's time to live, or −1 if it has none. */
  readonly ttlMs: number
  readonly requestId: number
  readonly firstIncomplete: number
}

export class FakeCluster {
  readonly nodes: FakeNode[] = []
  readonly options: Required<FakeClusterOptions>
  topology: Topology
  /** The entries of each partition. The primary and the followers share the same map. */
  readonly #stores: Map<string, Stored>[]
  readonly #network: LoopbackNetwork
  sequence = 0

  constructor(network: LoopbackNetwork, options: FakeClusterOptions = {}) {
    this.#network = network
    this.options = {
      nodes: 3,
      version: PROTOCOL_VERSION_MAX,
      partitions: 16,
      creditBytes: 16 * 1024 * 1024,
      ...options,
    }
    this.topology = makeTopology(this.options)
    this.#stores = this.topology.partitions.map(() => new Map<string, Stored>())
    this.topology.nodes.forEach((record, index) => {
      const node = new FakeNode(this, index, record.nodeId)
      this.nodes.push(node)
      network.listen(record.address, (service, stream) => node.accept(service, stream))
    })
  }

  get addresses(): string[] {
    return this.topology.nodes.map((node) => node.address)
  }

  node(index: number): FakeNode {
    const node = this.nodes[index]
    if (node === undefined) throw new Error(`there is no node ${index}`)
    return node
  }

  store(partition: number): Map<string, Stored> {
    return this.#stores[partition] as Map<string, Stored>
  }

  /** Simulates the death of a node: its streams are reset and new connections are refused. */
  kill(index: number): void {
    this.#network.unlisten(this.addresses[index] as string)
  }

  /** Makes a killed node listen again at the same address. */
  revive(index: number): void {
    const node = this.node(index)
    this.#network.listen(this.addresses[index] as string, (service, stream) => node.accept(service, stream))
  }

  partitionOf(key: string, regionId = 1): number {
    const bytes = Buffer.from(key)
    const group = this.topology.groups[0]
    if (group === undefined) throw new Error('no group')
    return locate(group, regionId, bytes, 0, bytes.length)
  }

  primaryOf(key: string): FakeNode {
    return this.nodes[this.topology.partitions[this.partitionOf(key)]?.primary as number] as FakeNode
  }

  /** Every operation that reached any node, in order per node. */
  get received(): Received[] {
    return this.nodes.flatMap((node) => node.received)
  }
}

export class FakeNode {
  readonly cluster: FakeCluster
  readonly index: number
  readonly nodeId: string
  readonly hellos: Hello[] = []
  readonly received: Received[] = []
  readonly cancelled: number[] = []
  /** The number of large values that were uploaded on the newest bulk stream and still wait for their write request. */
  uploadsHeld = 0
  /** The number of operations in each request frame that has arrived. */
  readonly frames: number[] = []
  /** Streams that are open. */
  readonly streams: Set<FrameStream> = new Set()
  /**
   * Decides how an operation is answered. Return `hold` for no answer, an error code for that error, or undefined for
   * the normal answer.
   */
  behave: ((op: Received) => 'hold' | ErrorCode | undefined) | undefined
  /** Whether the node sends no responses at all, not even to acknowledge a frame. */
  silent = false
  /** Whether the node sends its WELCOME frame without a topology, as a node that is not ready does. */
  notReady = false
  /**
   * Overrides the node's incarnation. If it differs from the incarnation in the topology, the node answers with
   * NO_ROLE.
   */
  incarnation: string | undefined
  /** A hook that can replace an outgoing response frame, or drop it by returning undefined. */
  tamper: ((message: Uint8Array) => Uint8Array | undefined) | undefined

  constructor(cluster: FakeCluster, index: number, nodeId: string) {
    this.cluster = cluster
    this.index = index
    this.nodeId = nodeId
  }

  accept(_service: StreamService, stream: FrameStream): FrameHandler {
    this.streams.add(stream)
    const session = new FakeSession(this, stream)
    return {
      frame: (body) => session.frame(body),
      drained: () => {},
      closed: () => this.streams.delete(stream),
    }
  }

  /** Pushes a topology to every stream. */
  push(topology: Topology): void {
    for (const stream of this.streams) {
      const w = new ByteWriter(1024)
      beginFrame(w, FrameType.topology)
      w.blob(encodeTopology(topology, 'client'))
      stream.send(finishFrame(w))
    }
  }

  goAway(): void {
    for (const stream of this.streams) {
      const w = new ByteWriter(16)
      beginFrame(w, FrameType.goAway)
      stream.send(finishFrame(w))
    }
  }
}

class FakeSession {
  readonly #node: FakeNode
  readonly #stream: FrameStream
  readonly #uploads = new Map<number, Uint8Array>()
  readonly #op = new Operation()
  readonly #member = new Operation()
  #hello: Hello | undefined

  constructor(node: FakeNode, stream: FrameStream) {
    this.#node = node
    this.#stream = stream
  }

  frame(body: Uint8Array): void {
    const r = new ByteReader(body)
    switch (r.uint8()) {
      case FrameType.hello:
        this.#onHello(decodeHello(r))
        return
      case FrameType.request:
        this.#onRequest(r)
        return
      case FrameType.upload: {
        const uploadId = r.uint32()
        const total = r.varint()
        const offset = r.varint()
        const bytes = this.#uploads.get(uploadId) ?? new Uint8Array(total)
        this.#uploads.set(uploadId, bytes)
        bytes.set(r.raw(r.remaining), offset)
        this.#node.uploadsHeld = this.#uploads.size
        return
      }
      case FrameType.uploadDrop:
        while (r.remaining > 0) this.#uploads.delete(r.uint32())
        this.#node.uploadsHeld = this.#uploads.size
        return
      case FrameType.cancel:
        while (r.remaining > 0) this.#node.cancelled.push(r.uint32())
        return
      default:
        throw new CacheError('PROTOCOL_ERROR', 'unknown frame')
    }
  }

  #onHello(hello: Hello): void {
    const { cluster } = this.#node
    this.#hello = hello
    this.#node.hellos.push(hello)
    if (this.#node.silent) return
    const { topology, options } = cluster
    if (hello.clusterId !== '' && hello.clusterId !== topology.clusterId) {
      this.#stream.send(encodeError('WRONG_CLUSTER', `this is cluster ${topology.clusterId}`))
      this.#stream.close()
      return
    }
    this.#stream.send(
      encodeWelcome({
        version: options.version,
        clusterId: topology.clusterId,
        nodeId: this.#node.nodeId,
        incarnation: this.#node.incarnation ?? topology.nodes[this.#node.index]?.incarnation ?? '',
        keyBytesMax: 1024,
        valueBytesMax: 16 * 1024 * 1024,
        creditBytes: options.creditBytes,
        operationsMax: 1 << 20,
        topology: this.#node.notReady ? new Uint8Array(0) : encodeTopology(topology, 'client'),
      }),
    )
  }

  #onRequest(r: ByteReader): void {
    const node = this.#node
    const frameNumber = r.uint32()
    const firstId = r.uint32()
    const firstIncomplete = r.varint()
    const out = new ByteWriter(1024)
    beginFrame(out, FrameType.response)
    out.uint32(frameNumber)
    const op = this.#op
    const after: Uint8Array[] = []
    let count = 0
    for (; r.remaining > 0; count++) {
      const requestId = (firstId + count) >>> 0
      skipPrefixes(r, op)
      readOperation(r, op)
      const received = this.#describe(r, requestId, firstIncomplete)
      node.received.push(received)
      if (op.opcode === Opcode.none) continue
      const verdict = node.behave?.(received)
      const mark = out.length
      this.#answer(r, op, requestId, out, after)
      if (verdict === undefined) continue
      out.length = mark
      if (verdict !== 'hold') writeErrorResult(out, requestId, verdict, 'as the test asked')
    }
    node.frames.push(count)
    if (node.silent) return
    const message = finishFrame(out)
    const sent = node.tamper === undefined ? message : node.tamper(message)
    if (sent !== undefined) this.#stream.send(sent)
    for (const value of after) this.#stream.send(value)
  }

  #describe(r: ByteReader, requestId: number, firstIncomplete: number): Received {
    const op = this.#op
    const keyed = op.opcode < Opcode.scan
    const writes = op.opcode >= Opcode.set && op.opcode < Opcode.scan
    return {
      opcode: op.opcode,
      mode: op.mode,
      key: keyed ? Buffer.from(r.bytes.subarray(op.keyStart, op.keyEnd)).toString() : '',
      counter: writes || op.opcode === Opcode.clear ? op.counter : 0,
      session: op.session === '' ? (this.#hello?.session ?? '') : op.session,
      timeoutMs: op.timeoutMs,
      ttlMs: writes ? op.ttlMs : -1,
      requestId,
      firstIncomplete,
    }
  }

  #answer(r: ByteReader, op: Operation, requestId: number, out: ByteWriter, after: Uint8Array[]): void {
    const { cluster } = this.#node
    const group = cluster.topology.groups[0]
    if (group === undefined) throw new Error('no group')
    if (op.opcode === Opcode.scan) {
      this.#scan(r, op, requestId, out)
      return
    }
    if (op.opcode === Opcode.findPrefix || op.opcode === Opcode.findPattern) {
      writeErrorResult(out, requestId, 'UNSUPPORTED', 'a fake node cannot search, so ask each partition')
      return
    }
    if (op.opcode === Opcode.clear) {
      writeResult(out, requestId, Status.ok)
      out.varint(0)
      return
    }
    if (op.opcode === Opcode.stats) {
      writeResult(out, requestId, Status.ok)
      out.text('{}')
      return
    }
    const partition = locate(group, op.regionId, r.bytes, op.keyStart, op.keyEnd)
    const record = cluster.topology.partitions[partition]
    const { incarnation } = this.#node
    if (incarnation !== undefined && incarnation !== cluster.topology.nodes[this.#node.index]?.incarnation) {
      writeErrorResult(out, requestId, 'NO_ROLE', 'restarted')
      return
    }
    const read = op.opcode < Opcode.set
    const anyReplica = read && op.readKind > 1
    if (
      record === undefined ||
      !(anyReplica ? record.inSync.includes(this.#node.index) : record.primary === this.#node.index)
    ) {
      writeErrorResult(out, requestId, 'NOT_PRIMARY', `partition ${partition}`)
      return
    }
    if (op.opcode === Opcode.atomic) {
      this.#atomic(r, op, partition, requestId, out)
      return
    }
    out.uint32(requestId)
    this.#executeKeyed(r, op, partition, requestId, out, after)
  }

  /** Executes one operation on a key, and writes its status and payload to `out`. */
  #executeKeyed(
    r: ByteReader,
    op: Operation,
    partition: number,
    requestId: number,
    out: ByteWriter,
    after: Uint8Array[],
  ): void {
    const { cluster } = this.#node
    const store = cluster.store(partition)
    const key = Buffer.from(r.bytes.subarray(op.keyStart, op.keyEnd)).toString()
    const entry = store.get(key)
    switch (op.opcode) {
      case Opcode.get:
      case Opcode.getEntry: {
        if (entry === undefined) {
          out.uint8(Status.absent)
          return
        }
        const large = entry.value.length > INLINE_VALUE_BYTES_MAX
        if (large && this.#hello?.lane !== 'bulk') {
          out.uint8(Status.large)
          out.varint(entry.value.length)
          return
        }
        out.uint8(large ? Status.chunked : Status.ok)
        if (op.opcode === Opcode.getEntry) writeHead(out, entry)
        out.uint8(entry.codec)
        if (!large) {
          out.blob(entry.value)
          return
        }
        out.varint(entry.value.length)
        for (let from = 0; from < entry.value.length; from += DOWNLOAD_CHUNK_BYTES) {
          const w = new ByteWriter(DOWNLOAD_CHUNK_BYTES + 64)
          beginFrame(w, FrameType.value)
          w.uint32(requestId)
          w.raw(entry.value.subarray(from, from + DOWNLOAD_CHUNK_BYTES))
          after.push(finishFrame(w))
        }
        return
      }
      case Opcode.has:
        out.uint8(entry === undefined ? Status.absent : Status.ok)
        return
      case Opcode.ttl:
        if (entry === undefined) {
          out.uint8(Status.absent)
          return
        }
        out.uint8(Status.ok)
        out.float64(-1)
        return
      case Opcode.set:
      case Opcode.setUploaded: {
        const value =
          op.opcode === Opcode.set
            ? Uint8Array.from(r.bytes.subarray(op.valueStart, op.valueEnd))
            : this.#uploads.get(op.uploadId)
        if (value === undefined) {
          out.uint8(Status.error + 1)
          out.text('no such upload')
          return
        }
        this.#uploads.delete(op.uploadId)
        this.#node.uploadsHeld = this.#uploads.size
        const stored: Stored = {
          codec: op.codec,
          value,
          sequence: ++cluster.sequence,
        }
        store.set(key, stored)
        writeVersion(out, stored)
        return
      }
      case Opcode.delete:
        if (entry === undefined) {
          out.uint8(Status.absent)
          return
        }
        store.delete(key)
        out.uint8(Status.ok)
        return
      case Opcode.expire:
      case Opcode.touch:
        if (entry === undefined) {
          out.uint8(Status.absent)
          return
        }
        out.uint8(Status.ok)
        return
      case Opcode.increment: {
        const before = entry === undefined ? op.initial : Buffer.from(entry.value).readDoubleLE(0)
        const value = Buffer.alloc(8)
        value.writeDoubleLE(before + op.by)
        store.set(key, {
          codec: Codec.counter,
          value,
          sequence: ++cluster.sequence,
        })
        out.uint8(Status.ok)
        out.float64(before + op.by)
        return
      }
      default:
        throw new CacheError('PROTOCOL_ERROR', `opcode ${op.opcode}`)
    }
  }

  #atomic(r: ByteReader, op: Operation, partition: number, requestId: number, out: ByteWriter): void {
    const results = new ByteWriter(256)
    let writes = 0
    for (let i = 0; i < op.count; i++) {
      readAtomicMember(r, this.#member)
      if (isCheck(this.#member)) continue
      writes++
      this.#executeKeyed(r, this.#member, partition, requestId, results, [])
    }
    writeResult(out, requestId, Status.ok)
    out.varint(writes)
    out.raw(results.toBytes())
  }

  /**
   * Answers a scan with all keys of the partition in one page. A pattern without `*` matches only the identical key.
   */
  #scan(r: ByteReader, op: Operation, requestId: number, out: ByteWriter): void {
    const pattern = Buffer.from(r.bytes.subarray(op.patternStart, op.patternEnd)).toString()
    const all = [...this.#node.cluster.store(op.partition).keys()]
    const keys = all.filter((key) => pattern.includes('*') || key === pattern)
    writeResult(out, requestId, Status.ok)
    out.varint(SCAN_END)
    out.varint(keys.length)
    for (const key of keys) out.text(key)
  }
}

function writeHead(out: ByteWriter, entry: Stored): void {
  writeEntryMeta(out, {
    partitionEpoch: 1,
    sequence: entry.sequence,
    createdAtMs: 0,
    expiresAtMs: 0,
    staleAtMs: 0,
  })
  out.varint(0) // number of tags
}

function writeVersion(out: ByteWriter, entry: Stored): void {
  out.uint8(Status.ok)
  out.varint(1)
  out.varint(entry.sequence)
}

function makeTopology(options: Required<FakeClusterOptions>): Topology {
  const nodes = Array.from(
    { length: options.nodes },
    (_, i): NodeRecord => ({
      nodeId: `node-${i + 1}` as NodeId,
      incarnation: `${i + 1}`.repeat(16).slice(0, 16) as Incarnation,
      address: `loopback:${7501 + i}`,
      diskId: '',
      zone: '',
      weight: 1,
      state: 'active',
    }),
  )
  const region = (regionId: number, name: string): Topology['regions'][number] => ({
    regionId: regionId as RegionId,
    name,
    group: 'default',
    sizeBytes: 0,
    maxEntries: 0,
    ttlMs: 0,
    policy: 'lru',
    durability: 'quorum',
    read: 'primary',
    minInSync: 1,
  })
  return {
    clusterId: '00112233445566778899aabbccddeeff' as ClusterId,
    clusterName: 'fake',
    epoch: 1 as Epoch,
    hashKey: undefined,
    nodes,
    groups: [
      {
        name: 'default',
        replicationFactor: options.nodes,
        firstPartition: 0,
        partitionCount: options.partitions,
      },
    ],
    voters: [],
    ring: NO_RING,
    nextRegionId: 0,
    regions: [region(1, 'default'), region(2, 'sessions')],
    partitions: Array.from({ length: options.partitions }, (_, p) => ({
      partitionEpoch: 1 as PartitionEpoch,
      primary: p % options.nodes,
      inSync: Array.from({ length: options.nodes }, (_unused, i) => (p + i) % options.nodes),
      learners: [],
      unsettled: [],
      recoveredAt: 0,
    })),
  }
}

function skipPrefixes(r: ByteReader, op: Operation): void {
  while ([FOLLOWS, RECORD, BEFORE, TIMED].includes(r.bytes[r.at] ?? 0)) {
    const prefix = r.uint8()
    if (prefix === FOLLOWS) r.varint()
    else if (prefix === RECORD) readRecord(r, op)
    else if (prefix === BEFORE) readBefore(r, op)
  }
}
