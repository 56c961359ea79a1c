/**
 * A test application that loads values through the cache in its own process. Tests control it through the methods that
 * `serveMethods` exposes.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Cache } from '../../../src/client/cache.ts'
import type { GetOrSetOptions } from '../../../src/client/loading/load-options.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { type CallOutcome, OpenLoop } from '../../harness/open-loop.ts'
import { serveMethods } from '../../harness/remote-process.ts'
import { connect } from '../../support/clients/built-client.ts'

export interface Asked {
  /** The distinct values and errors that the callers got. */
  readonly ends: readonly string[]
}

export interface Served {
  readonly requests: number
  readonly failed: number
  /** The number of failed requests for each error message. */
  readonly errors: Readonly<Record<string, number>>
}

export interface LoadingMethods {
  connect: { params: ConnectOptions; result: null }
  /** Makes several concurrent `getOrSet` calls for one key. */
  ask: {
    params: { name: string; database: string; key: string; callers: number; options: GetOrSetOptions }
    result: Asked
  }
  /** Starts to send requests at a steady rate, until `stop` is called. */
  serve: {
    params: { perSecond: number; keys: number; loadMs: number; options: GetOrSetOptions }
    result: null
  }
  counts: { params: null; result: { requests: number; loads: number } }
  stop: { params: null; result: Served }
}

let cache: Cache | undefined
let loop: OpenLoop | undefined
let requests = 0
let loads = 0

function present<T>(part: T | undefined): T {
  if (part === undefined) throw new Error('asked out of order')
  return part
}

serveMethods<LoadingMethods>({
  async connect(options) {
    cache = await connect(options)
    return null
  },
  async ask({ name, database, key, callers, options }) {
    const load = async ({ signal }: { signal: AbortSignal }): Promise<string> => {
      const answer = await fetch(`${database}/${name}`, { signal })
      return answer.text()
    }
    const ends = new Set<string>()
    const call = async (): Promise<void> => {
      ends.add(String(await present(cache).getOrSet(key, load, options).catch(String)))
    }
    await Promise.all(Array.from({ length: callers }, call))
    return { ends: [...ends] }
  },
  async serve({ perSecond, keys, loadMs, options }) {
    const load = async (): Promise<string> => {
      loads++
      await sleep(loadMs)
      return 'page'
    }
    const request = async (key: string, note: (error: string) => void): Promise<CallOutcome> => {
      try {
        if ((await present(cache).getOrSet(key, load, options)) === 'page') return 'ok'
        note('another value')
      } catch (error) {
        note(String(error))
      }
      return 'failed'
    }
    loop = new OpenLoop(perSecond, () => {
      const group = requests++ % keys
      return { group, run: (note) => request(`page:${group}`, note) }
    })
    return null
  },
  async counts() {
    return { requests, loads }
  },
  async stop() {
    const { dueMs, outcome, errors } = await present(loop).stop()
    return { requests: dueMs.length, failed: outcome.filter((one) => one !== 0).length, errors }
  },
})
