/**
 * Sets and deletes the same keys in two sites, and checks the remaining values once both sites have caught up.
 *
 * Calls for the same key are separated by a pause, and both sites share a clock, so the last call for each key is
 * known. That call must override all earlier values, even values that had not yet reached the calling site. In the end,
 * each site must hold either the value of the last call or no value.
 */

import { randomBytes, randomInt } from 'node:crypto'
import { nowMs } from '../monotonic.ts'
import { type CallOutcome, OpenLoop } from '../open-loop.ts'
import { SITE_NAMES, type TwoSites } from './two-sites.ts'

export interface ChurnOptions {
  readonly keys: number
  /** The total rate of calls in both sites. */
  readonly callsPerSecond: number
  readonly valueBytes: number
}

export interface Verdict {
  readonly calls: number
  readonly failedCalls: number
  /** The number of keys whose last call was a set. `inBoth` counts how many of these keys both sites hold. */
  readonly setKeys: number
  readonly inBoth: number
  /** Descriptions of the stale values that a site still holds although a later call deleted or overwrote them. */
  readonly wrong: readonly string[]
}

interface LastCall {
  /** The serial number at the start of the written value, or 'deleted' if the call was a delete. */
  readonly serial: number | 'deleted'
  /**
   * The time at which the call succeeded. The value is Infinity while the call is in flight, and stays so if the call
   * fails.
   */
  endedMs: number
}

const DELETED_PERCENT = 20
const PAUSE_MS = 20
const READ_KEYS = 200

export class Churn {
  readonly #sites: TwoSites
  readonly #options: ChurnOptions
  readonly #last = new Map<string, LastCall>()
  readonly #loop: OpenLoop
  /** The bytes that fill each value. They are random, so that values cannot be compressed. */
  readonly #filling: Buffer
  #calls = 0

  constructor(sites: TwoSites, options: ChurnOptions) {
    this.#sites = sites
    this.#options = options
    this.#filling = randomBytes(options.valueBytes)
    this.#loop = new OpenLoop(options.callsPerSecond, () => ({ group: 0, run: () => this.#call() }))
  }

  get calls(): number {
    return this.#calls
  }

  /** Stops the load, waits until both sites have caught up, and checks every key in both sites. */
  async settle(): Promise<Verdict> {
    await this.#loop.stop()
    await this.#sites.caughtUp()
    const known = [...this.#last].filter(([, { endedMs }]) => Number.isFinite(endedMs))
    const wrong: string[] = []
    let inBoth = 0
    for (let at = 0; at < known.length; at += READ_KEYS) {
      const reads = known.slice(at, at + READ_KEYS).map(async ([key, { serial }]) => {
        let holders = 0
        for (const site of SITE_NAMES) {
          const value = await this.#sites[site].cache.get<Uint8Array>(key)
          const found = value && Buffer.from(value).readUInt32BE()
          if (found === serial) holders++
          else if (found !== undefined) wrong.push(`${key} is ${found} in ${site}, but was last ${serial}`)
        }
        if (holders === SITE_NAMES.length) inBoth++
      })
      await Promise.all(reads)
    }
    const setKeys = known.filter(([, { serial }]) => serial !== 'deleted').length
    return { calls: this.#calls, failedCalls: this.#last.size - known.length, setKeys, inBoth, wrong }
  }

  async #call(): Promise<CallOutcome> {
    const key = `churn:${randomInt(this.#options.keys)}`
    if (nowMs() < (this.#last.get(key)?.endedMs ?? 0) + PAUSE_MS) return 'ok'
    const { cache } = randomInt(2) === 0 ? this.#sites.eu : this.#sites.us
    const serial = ++this.#calls
    const call: LastCall = {
      serial: randomInt(100) < DELETED_PERCENT ? 'deleted' : serial,
      endedMs: Infinity,
    }
    this.#last.set(key, call)
    try {
      if (call.serial === 'deleted') await cache.delete(key)
      else await cache.set(key, this.#value(serial))
    } catch {
      return 'unknown'
    }
    call.endedMs = nowMs()
    return 'ok'
  }

  #value(serial: number): Buffer {
    const value = Buffer.from(this.#filling)
    value.writeUInt32BE(serial)
    return value
  }
}
