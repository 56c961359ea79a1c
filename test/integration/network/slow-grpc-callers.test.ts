/**
 * Tests that the unary calls of one gRPC client cannot block those of others on a full node. Callers stall, trickle,
 * cancel, vanish or run out of time at each step of a call, while a well-behaved client goes on.
 * The same holds for paused streams.
 */

import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect as connectHttp2,
  constants,
} from 'node:http2'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'
import { type NodeProcesses, startNodeProcesses } from '../../harness/node-processes.ts'
import { requestFrame, Stub } from '../../support/protocol/grpc-stub.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const PORT = 26_980
const ADDRESS = `127.0.0.1:${PORT}`
const SEED = Number(process.env['SLOW_CALLERS_SEED'] ?? 1)
const VALUES = { medium: randomBytes(50_000), page: randomBytes(1_000_000), report: randomBytes(6_000_000) }
/** Below the 30 s for which a call may wait for memory, and the 45 s after which the node drops a silent caller. */
const GOOD_TIMEOUT_MS = 25_000
const SHORT_DEADLINE_MS = 150

const STEPS = ['in its request', 'before the end of its request', 'in its reply'] as const
const FAULTS = ['stalls', 'trickles', 'cancels', 'vanishes', 'runs out of time'] as const

const random = new SeededRandom(SEED)
const pick = <const T>(items: readonly T[]): T => items[integerBetween(random, 0, items.length - 1)] as T
const cases = STEPS.flatMap((step) =>
  FAULTS.map((fault) => ({
    step,
    fault,
    method:
      step === 'in its request' ? 'Set' : pick(step === 'in its reply' ? ['Get', 'Batch'] : ['Get', 'Set']),
    key: pick(['page', 'report']),
    calls: pick([2, 8, 24]),
    connections: pick([1, 3]),
  })),
)
type Case = (typeof cases)[number]

let processes: NodeProcesses
let good: Stub

beforeAll(async () => {
  const config = {
    replication: { partitions: 16, factor: 1 },
    memory: { limit: '256mb' },
    regions: { kept: { size: '24mb' } },
  }
  processes = await startNodeProcesses(PORT, 1, config)
  await using cache = await connect({ ...PATIENT, nodes: [ADDRESS], compression: false })
  await cache.region('kept').mset(VALUES)
  const filler = randomBytes(16_000)
  for (let at = 0; (await cache.stats()).evictions === 0;)
    await cache.mset(Array.from({ length: 200 }, () => [`filler:${at++}`, filler] as const))
  good = new Stub(ADDRESS)
})
afterAll(async () => {
  good?.close()
  await processes?.[Symbol.asyncDispose]()
})

it.for(cases)(
  'a client is served while another $fault $step ($calls $method calls of a $key)',
  async (one) => {
    const sessions = Array.from({ length: one.connections }, () =>
      connectHttp2(`http://${ADDRESS}`).on('error', () => {}),
    )
    try {
      await Promise.all(
        Array.from({ length: one.calls }, (_, at) =>
          misbehave(sessions[at % sessions.length] as ClientHttp2Session, one),
        ),
      )
      await useWell()
    } finally {
      for (const session of sessions) session.destroy()
    }
    // A large value gets memory only if no earlier call still holds any, so this fails if the budget has a leak.
    await useWell()
  },
)

it('watchers get their changes before the paused watchers that wait ahead of them are cancelled', async () => {
  await using cache = await connect({ ...PATIENT, nodes: [ADDRESS] })
  const sessions = Array.from({ length: 600 }, () => connectHttp2(`http://${ADDRESS}`).on('error', () => {}))
  onTestFinished(() => {
    for (const session of sessions) session.destroy()
  })
  const paused = await Promise.all(
    sessions.map(async (session, at) => {
      const headers = {
        ':method': 'POST',
        ':path': '/ringcache.v1.Cache/Watch',
        'content-type': 'application/grpc',
        // Without a deadline, a watch has only the default timeout of 2 s to begin.
        'grpc-timeout': '1H',
      }
      const stream = session.request(headers).on('error', () => {})
      stream.end(requestFrame('Watch', { key: `unread:${at}` }))
      const [[response]] = await Promise.all([once(stream, 'response'), once(stream, 'readable')])
      expect(response['grpc-message']).toBeUndefined()
      return stream
    }),
  )
  const readers = await Promise.all(Array.from({ length: 300 }, () => good.open('Watch', { key: 'read' })))
  const value = Buffer.alloc(200_000, randomBytes(5000))
  // The node cancels paused streams by their bytes, and so takes minutes for these even if the readers are slow.
  const unread = Buffer.alloc(2_000_000, randomBytes(1000))
  await cache.mset(sessions.map((_, at) => [`unread:${at}`, unread] as const))
  await cache.set('read', value)
  for (const reader of readers) {
    expect(value.equals((await reader.next()).change.value.data)).toBe(true)
    reader[Symbol.dispose]()
  }
  expect(paused.filter(({ closed }) => closed).length).toBeLessThan(300)
})

async function useWell(): Promise<void> {
  for (const [key, data] of Object.entries(VALUES)) {
    const { entry } = await good.call('Get', { region: 'kept', key }, GOOD_TIMEOUT_MS)
    expect(entry.value.data).toEqual(data)
    await good.call('Set', { region: 'kept', key, value: { data } }, GOOD_TIMEOUT_MS)
  }
}

/** Begins a call, and resolves once its fault has begun. */
async function misbehave(session: ClientHttp2Session, { step, fault, method, key }: Case): Promise<void> {
  const get = { region: 'kept', key }
  const requests = {
    Get: get,
    Set: { ...get, value: { data: VALUES[key] } },
    Batch: { operations: [{ get }, { get: { ...get, key: 'medium' } }] },
  }
  const frame = requestFrame(method, requests[method])
  const open = (name: string): ClientHttp2Stream =>
    session
      .request({
        ':method': 'POST',
        ':path': `/ringcache.v1.Cache/${name}`,
        'content-type': 'application/grpc',
        te: 'trailers',
        ...(fault === 'runs out of time' && { 'grpc-timeout': `${SHORT_DEADLINE_MS}m` }),
      })
      .on('error', () => {})
      .pause()
  const stream = open(method)
  const sentBytes = step === 'in its request' ? frame.length >>> 1 : frame.length
  stream.write(frame.subarray(0, sentBytes))
  if (step === 'in its reply') {
    stream.end()
    // This small call shares the connection, so its reply may be stuck too.
    open('GetAndDelete').end(requestFrame('GetAndDelete', { key: 'absent' }))
  }
  await sleep(2 * SHORT_DEADLINE_MS)
  if (fault === 'cancels') stream.close(constants.NGHTTP2_CANCEL)
  if (fault === 'vanishes') session.destroy()
  if (fault === 'trickles') void trickle(stream, frame.subarray(sentBytes))
  if (fault === 'runs out of time' && !stream.writableEnded) stream.end(frame.subarray(sentBytes))
}

/** Keeps the call alive by sending a byte or reading a little, again and again. */
async function trickle(stream: ClientHttp2Stream, unsent: Buffer): Promise<void> {
  for (let at = 0; !stream.closed && !stream.destroyed; at++) {
    if (!stream.writableEnded) stream.write(unsent.subarray(at, at + 1))
    stream.read(1024)
    await sleep(50)
  }
}
