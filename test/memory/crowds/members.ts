/** The members of a crowd: ringcache's own clients, and callers of plain gRPC. */

import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { promisify } from 'node:util'
import { connectOf } from '../../harness/dist.ts'
import { PATIENT } from '../../support/runner/patience.ts'
import { openStub } from '../plain-stub.ts'
import { connectOnlyTo } from '../relayed-client.ts'
import { type CrowdSetting, channelOf, keysOf, REGION } from './crowd.ts'

/** Connects a member, and returns its work. Members that only listen have none. */
export type Join = (index: number) => Promise<() => Promise<unknown>>

/** Called for each message and change that a member gets, and when it is told that it has missed some. */
export type OnEvent = (member: number, isGap: boolean) => void

const SCANNED_KEYS = 2000
const NO_WORK = async (): Promise<void> => {}

export async function clientsOf(crowd: CrowdSetting, onEvent: OnEvent): Promise<Join> {
  const { activity, addresses, ca } = crowd
  const connect =
    crowd.path === 'relayed' ? connectOnlyTo(crowd.target, crowd.nowhere) : await connectOf(crowd.build)
  const keys = keysOf(crowd)
  const value = randomBytes(crowd.valueBytes)
  return async (index) => {
    const client = await connect<Uint8Array>({
      nodes: addresses,
      ...PATIENT,
      compression: false,
      ...(activity === 'near-caches' && { nearCache: { mode: 'update', maxBytes: '4mb' } }),
      ...(ca === undefined ? {} : { tls: { ca } }),
    })
    const cache = client.region(REGION)
    switch (activity) {
      case 'read':
        return () => cache.mget(keys)
      case 'write':
        return () => Promise.all(keys.map((key) => cache.set(key, value)))
      case 'scan':
        return async () => {
          let left = SCANNED_KEYS
          for await (const _ of client.scan('page:*')) if (--left === 0) break
        }
      case 'watch': {
        const changes = await cache.watch({ pattern: '{crowd}:*' })
        void (async () => {
          for await (const { type } of changes) onEvent(index, type === 'missed')
        })()
        return NO_WORK
      }
      case 'one-channel':
      case 'channels':
        await client.subscribe(channelOf(crowd, index), () => onEvent(index, false), {
          onMissed: () => onEvent(index, true),
        })
        return NO_WORK
      case 'near-caches':
        await cache.mget(keys)
        return NO_WORK
    }
  }
}

/** @param onEnd called if the node ends a stream */
export function plainCallersOf(crowd: CrowdSetting, onEvent: OnEvent, onEnd: (member: number) => void): Join {
  const { activity } = crowd
  // A caller makes one call at a time, so it takes fewer keys than a client.
  const keys = keysOf(crowd).slice(0, 10)
  const value = { data: randomBytes(crowd.valueBytes) }
  const open = () => openStub(crowd.build, crowd.target, crowd.ca)
  const shared = crowd.path === 'multiplexed' ? open() : undefined
  return async (index) => {
    const stub = shared ?? open()
    const call = (method: string, request: object): Promise<unknown> =>
      promisify(stub[method]).call(stub, request, { deadline: Date.now() + 2 * PATIENT.timeout })
    await call('Has', { key: 'none' })
    if (activity === 'scan') return () => call('Scan', { pattern: 'page:*', limit: SCANNED_KEYS })
    if (activity === 'read' || activity === 'write' || activity === 'near-caches')
      return async () => {
        for (const key of keys)
          await (activity === 'write'
            ? call('Set', { region: REGION, key, value })
            : call('Get', { region: REGION, key }))
      }
    const stream =
      activity === 'watch'
        ? stub.Watch({ region: REGION, pattern: '{crowd}:*' })
        : stub.Subscribe({ channel: channelOf(crowd, index) })
    await once(stream, 'data')
    stream
      .on('data', (reply: { gap?: object }) => onEvent(index, Boolean(reply.gap)))
      .on('error', () => onEnd(index))
    return NO_WORK
  }
}
