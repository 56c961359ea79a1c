/**
 * Floods a real node from one IP address, and checks that clients at other addresses are served long before the node
 * has worked through the flood. The flood consists of connections, streams, scans with slow patterns, and requests
 * whose responses are never read.
 */

import { platform } from 'node:os'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { GrpcDialer } from '../../../src/adapters/grpc/client/dialer.ts'
import { Keepalive } from '../../../src/adapters/grpc/keepalive.ts'
import { ByteWriter } from '../../../src/kernel/bytes.ts'
import {
  FrameType,
  openFrame,
  PROTOCOL_VERSION_MAX,
  PROTOCOL_VERSION_MIN,
  sealFrame,
} from '../../../src/wire/frames.ts'
import { encodeHello } from '../../../src/wire/handshake.ts'
import { beginRequest, Opcode, writeOperationStart, writeTarget } from '../../../src/wire/operations.ts'
import { Status } from '../../../src/wire/results.ts'
import { partitionOfKey, setResultOf, shown, text } from '../../support/clusters/cluster-bench.ts'
import { type NodeCluster, startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { RawClient, type RawResult } from '../../support/protocol/raw-client.ts'
import { callHeaders, Http2Frame, http2Frame, RawHttp2 } from '../../support/protocol/raw-http2.ts'
import { PATIENT, until } from '../../support/runner/patience.ts'

const PORT = 7980
const PARTITIONS = 64
const STREAMS = 64
const FLOODER = '127.0.0.2'
/** Long keys that share one partition, so that each scan has to examine every key. */
const KEYS = Array.from({ length: 1000 }, (_, i) => `{flood}${'a'.repeat(900)}${i}`)
const HEAVY_PATTERN = `*${'a?'.repeat(400)}b`
/**
 * These constants size the flood. The first two say how many scans or reads fit into one HTTP/2 DATA frame. `FRAMES` is
 * the number of such frames that a stream may send before the node answers.
 */
const SCANS_PER_FRAME = 18
const READS_PER_FRAME = 900
const FRAMES = 4

// This suite runs only on Linux, because other systems have a single loopback address.
describe.runIf(platform() === 'linux')('a node that is flooded from one address', () => {
  let cluster: NodeCluster
  const dialer = new GrpcDialer()
  const flood: RawHttp2[] = []
  let sessions = 0

  beforeAll(async () => {
    // Disable the keepalive. The node shares this process with the flood, so a client would mistake a stall of the
    // process for a hung node and end its stream.
    vi.spyOn(Keepalive.prototype, 'watch').mockImplementation(() => {})
    cluster = await startNodeCluster(PORT, 1, {
      memory: { limit: '1gb' },
      replication: { partitions: PARTITIONS, backlog: '16mb' },
      limits: { streams: STREAMS, connectionsPerAddress: 500 },
    })
  })
  afterAll(async () => {
    for (const { socket } of flood) socket.destroy()
    dialer.close()
    await cluster.close()
    vi.restoreAllMocks()
  })

  async function honest(): Promise<RawClient> {
    const session = (++sessions).toString(16).padStart(16, '0')
    const client = new RawClient(dialer, `127.0.0.1:${PORT}`, session, 'operations', 1, PATIENT)
    expect(await client.opened()).toBe(true)
    return client
  }

  /** Asserts that the client can write and read back `operations` keys. */
  async function expectServed(client: RawClient, operations: number): Promise<void> {
    for (let i = 0; i < operations; i++) {
      const result = await retryWhileIsolated(() => client.set(`honest-${i}`, text('v')))
      expect(setResultOf(result), result.error?.message).toEqual(expect.any(Number))
      expect(shown(await retryWhileIsolated(() => client.get(`honest-${i}`)))).toBe('v')
    }
  }

  /** Opens a connection with one stream from the flooding address. */
  async function openFloodConnection(): Promise<RawHttp2> {
    const connection = await RawHttp2.open(PORT, FLOODER)
    connection.answersPings = true
    flood.push(connection)
    connection.write(http2Frame(Http2Frame.headers, 4, 1, callHeaders('/ringcache.v1.Cache/Exchange')))
    connection.write(data(helloMessage(++sessions)))
    return connection
  }

  it('keeps serving clients at other addresses', async () => {
    const early = await honest()
    for (const key of KEYS)
      expect(setResultOf(await retryWhileIsolated(() => early.set(key, text('v'))))).toBeGreaterThan(0)
    expect(
      setResultOf(await retryWhileIsolated(() => early.set('large', new Uint8Array(60_000)))),
    ).toBeGreaterThan(0)

    // Open more connections than the limit per address allows. Each connection requests a stream.
    for (let i = 0; i < 600; i++) await openFloodConnection()
    await until(() => flood.filter(({ goAway }) => goAway !== undefined).length >= 100)
    expect(flood.filter(({ goAway }) => goAway !== undefined)).toHaveLength(100)
    expect(flood.find(({ goAway }) => goAway !== undefined)?.goAway?.text).toContain(
      'limits.connectionsPerAddress',
    )
    await until(() => (cluster.nodes[0]?.status().sessions ?? 0) >= STREAMS)
    expect(cluster.nodes[0]?.status().sessions).toBe(STREAMS)
    const late = await honest()

    // Half of the streams request values but never read the responses. The other half sends scans.
    const open = flood.filter(({ goAway, closed }) => goAway === undefined && !closed).slice(0, STREAMS)
    const scanning = open.filter((_, i) => i % 2 === 1)
    for (const connection of open) {
      const isScanning = scanning.includes(connection)
      if (!isScanning) connection.socket.pause()
      for (let frame = 0; frame < FRAMES; frame++)
        connection.write(data(isScanning ? scans(frame) : reads(frame)))
    }
    await expectServed(early, 50)
    await expectServed(late, 50)
    await expectServed(await honest(), 10)
    expect((await retryWhileIsolated(() => late.request((w) => writeScan(w, 'none')))).status).toBe(Status.ok)
    // Check that the other clients were served while most of the flood's scans were still waiting.
    const answered = scanning.reduce((sum, connection) => sum + answeredScans(connection), 0)
    expect(answered).toBeGreaterThan(0)
    expect(answered).toBeLessThan((scanning.length * FRAMES * SCANS_PER_FRAME) / 2)
  })
})

/** Counts the results on a connection. A response has a head of five bytes, and a page without keys takes seven. */
function answeredScans({ payloads }: RawHttp2): number {
  const bytes = Buffer.concat(payloads)
  let count = 0
  for (let start = 5; start < bytes.length;) {
    const end = start + bytes.readUInt32BE(start - 4)
    if (end > bytes.length) break
    const body = openFrame(bytes, start, end)
    if (body[0] === FrameType.response) count += (body.length - 5) / 7
    start = end + 5
  }
  return count
}

/**
 * Retries the call, as a real client would, while the node reports that it has lost contact with the cluster. Any other
 * error is returned. Retries are needed because a node that has stalled for three seconds refuses all calls until it
 * has contacted the Paxos voters again. This happens even in a single-node cluster.
 */
async function retryWhileIsolated(call: () => Promise<RawResult>): Promise<RawResult> {
  let result: RawResult | undefined
  await until(async () => {
    result = await call()
    return result.error?.message.includes('has lost contact with the cluster') !== true
  }, 20)
  return result as RawResult
}

/** Wraps a gRPC message in an HTTP/2 DATA frame for stream 1. */
function data(message: Uint8Array): Buffer {
  const prefix = Buffer.alloc(5)
  prefix.writeUInt32BE(message.length, 1)
  return http2Frame(Http2Frame.data, 0, 1, Buffer.concat([prefix, message]))
}

function helloMessage(session: number): Uint8Array {
  return encodeHello({
    versionMin: PROTOCOL_VERSION_MIN,
    versionMax: PROTOCOL_VERSION_MAX,
    lane: 'operations',
    session: session.toString(16).padStart(16, 'f'),
    streamNumber: 1,
    clusterId: '',
    clientName: 'flood',
    token: '',
    timeoutMs: PATIENT.timeout,
  })
}

function request(frame: number, operations: number, write: (w: ByteWriter) => void): Uint8Array {
  const w = new ByteWriter(4096)
  beginRequest(w, frame + 1, frame * operations, 0)
  for (let i = 0; i < operations; i++) write(w)
  const message = w.toBytes()
  sealFrame(message)
  return message
}

function reads(frame: number): Uint8Array {
  const key = Buffer.from('large')
  return request(frame, READS_PER_FRAME, (w) => {
    writeOperationStart(w, Opcode.get, 0, 0)
    writeTarget(w, 0, 0, key, 0, key.length)
  })
}

function scans(frame: number): Uint8Array {
  return request(frame, SCANS_PER_FRAME, (w) => writeScan(w, HEAVY_PATTERN))
}

function writeScan(w: ByteWriter, pattern: string): void {
  writeOperationStart(w, Opcode.scan, 0, 0)
  for (const field of [0, 0, partitionOfKey('{flood}', PARTITIONS), 0, 100_000]) w.varint(field)
  w.blob(Buffer.from(pattern))
}
