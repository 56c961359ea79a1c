/** Describes a crowd of clients, and draws crowds from a seed. */

import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'
import { UsageError, wholeNumberOf } from '../../harness/command-line.ts'
import { MB } from '../values.ts'

const ACTIVITIES = ['read', 'write', 'scan', 'watch', 'one-channel', 'channels', 'near-caches'] as const
const PACES = ['fast', 'slow', 'paused'] as const
/**
 * `http2` is the path of clients behind a gRPC proxy, and `plain` are the calls for other languages. `multiplexed` are
 * plain calls that all share one connection.
 */
const PATHS = ['direct', 'relayed', 'http2', 'plain', 'multiplexed'] as const

export interface Crowd {
  readonly activity: (typeof ACTIVITIES)[number]
  readonly pace: (typeof PACES)[number]
  readonly path: (typeof PATHS)[number]
  readonly count: number
  readonly valueBytes: number
}

/** What the process of a crowd needs to know. */
export interface CrowdSetting extends Crowd {
  readonly build: string
  readonly addresses: readonly string[]
  /** The node that relays, or that serves the plain calls. */
  readonly target: string
  /** An address at which no node listens. */
  readonly nowhere: string
  readonly ca: string | undefined
}

export interface CrowdResult {
  /** The error codes of the members whose work has failed. */
  readonly codes: string[]
  readonly eventCount: number
  readonly gapCount: number
  /** The number of plain gRPC streams that the node has ended. */
  readonly endedCount: number
  /** The number of listeners that got neither all of their events, nor a gap, nor the end of their stream. */
  readonly lackingCount: number
}

/** The crowd's keys are in a region with a budget, so that they stay. They share a partition, and so a primary. */
export const REGION = 'crowd'
export const CROWD_FORM: string = `ACTIVITY:PACE:PATH:COUNT:BYTES with ${[ACTIVITIES, PACES, PATHS].map((all) => all.join('|')).join(', ')}`
const CROWDS_PER_SEED = 3
/** This is more than the kernel and the flow-control window take for a client that does not read. */
const RECEIVED_BYTES = 3 * MB
const COUNT_MAX = 1000

export function drawCrowds(seed: number, limitBytes: number, hasTls: boolean): Crowd[] {
  const random = new SeededRandom(seed ^ 0x5eed)
  const pick = <T>(choices: readonly T[]): T => choices[integerBetween(random, 0, choices.length - 1)] as T
  const crowds = Array.from({ length: CROWDS_PER_SEED }, (_, at): Crowd => {
    // Consecutive seeds go through all activities.
    const activity = ACTIVITIES[(CROWDS_PER_SEED * seed + at) % ACTIVITIES.length] as Crowd['activity']
    const path = pick(['direct', 'relayed', 'http2', 'plain', 'direct'] as const)
    const count = Math.min(pick([100, 300, COUNT_MAX, COUNT_MAX]), countMax(path, limitBytes, hasTls))
    return { activity, pace: pick(PACES), path, count, valueBytes: pick(sizesOf(activity)) }
  })
  return crowds.flatMap((one) => (one.path === 'plain' ? [one, { ...one, path: 'multiplexed' }] : [one]))
}

/** Replaced values are not large, because docs/reference/limits.md lists that case as costing more entries. */
function sizesOf(activity: Crowd['activity']): number[] {
  const replacesValues = activity === 'write' || activity === 'watch' || activity === 'near-caches'
  const largest = activity === 'one-channel' ? RECEIVED_BYTES : 500_000
  return [1000, 16_000, 60_000, replacesValues ? 200 : largest]
}

/**
 * A node has to keep its entries beside one busy connection for each megabyte of its limit (docs/reference/limits.md). A
 * client counts for more if it is relayed, or if its connection has the buffers of TLS, node:http2 or grpc-js.
 */
function countMax(path: Crowd['path'], limitBytes: number, hasTls: boolean): number {
  const weight = { direct: 1, relayed: 3, http2: 4, plain: 4, multiplexed: 4 }[path] * (hasTls ? 2 : 1)
  return Math.floor(Math.min(COUNT_MAX, limitBytes / MB / weight))
}

export function isPlain(path: Crowd['path']): boolean {
  return path === 'plain' || path === 'multiplexed'
}

export function describeCrowd({ activity, pace, path, count, valueBytes }: Crowd): string {
  return [activity, pace, path, count, valueBytes].join(':')
}

export function parseCrowd(description: string): Crowd {
  const [activity, pace, path, count = '', bytes = ''] = description.split(':')
  const oneOf = <T extends string>(all: readonly T[], text: string | undefined): T => {
    const found = all.find((one) => one === text)
    if (found === undefined) throw new UsageError(`a crowd is ${CROWD_FORM}`)
    return found
  }
  return {
    activity: oneOf(ACTIVITIES, activity),
    pace: oneOf(PACES, pace),
    path: oneOf(PATHS, path),
    count: wholeNumberOf(count, 'crowds', 1, COUNT_MAX),
    valueBytes: wholeNumberOf(bytes, 'crowds', 16, RECEIVED_BYTES),
  }
}

/** The keys that each member reads or writes once, or the messages and changes that it gets. */
export function keysOf({ activity, pace, path, count, valueBytes }: Crowd): string[] {
  // Limit the work of the whole crowd, which two cores have to finish within the timeout of a call.
  // A watch has only one answer under way, so a pause shows nothing more if more bytes follow.
  const receivedBytes =
    pace === 'paused' && activity !== 'watch' ? RECEIVED_BYTES : Math.min(RECEIVED_BYTES, (500 * MB) / count)
  // A process receives only about 10,000 replies of plain gRPC in a second.
  const receivedValues = isPlain(path) ? 50_000 : 500_000
  const [bytes, values] =
    activity === 'write' ? [Math.min(MB, (150 * MB) / count), 100_000] : [receivedBytes, receivedValues]
  const length = Math.ceil(Math.min(bytes / valueBytes, values / count))
  return Array.from({ length }, (_, at) => `{crowd}:${at}`)
}

export function channelOf({ activity }: Crowd, member: number): string {
  return activity === 'channels' ? `{crowd}:${member}` : '{crowd}'
}
