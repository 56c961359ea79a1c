/**
 * Sets and deletes of the same keys in two sites, and the check of what is left of them at rest.
 *
 * The calls for one key follow each other with a pause, and both sites have one clock. So the last call for a key is known, and
 * it beats all earlier values, whether its site had seen them or not. At rest a site holds its value, or none.
 */

import { randomBytes, randomInt } from 'node:crypto'
import { nowMs } from '../monotonic.ts'
import { type CallOutcome, OpenLoop } from '../open-loop.ts'
import { SITE_NAMES, type TwoSites } from './two-sites.ts'

export interface ChurnOptions {
  readonly keys: number
  /** In both sites together. */
  readonly callsPerSecond: number
  readonly valueBytes: number
}

export interface Verdict {
  readonly calls: number
  readonly failedCalls: number
  /** Keys whose last call was a set, and how many of them both sites hold. */
  readonly setKeys: number
  readonly inBoth: number
  /** Values that are there although the last call was a delete, or another set. */
  readonly wrong: readonly string[]
}

interface LastCall {
  /** The number at the start of its value. */
  readonly serial: number | 'deleted'
  /** Infinity while the call is under way, and for ever if it failed. */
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
  /** Random, so that values can't be compressed. */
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

  /** Stops, waits until both sites have caught up, and reads every key in both. */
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
