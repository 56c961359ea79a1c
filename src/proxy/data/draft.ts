/** A copy of some entries, on which commands run before their changes are committed. Time stands still in it. */

import type { Cache } from '../../client/cache.ts'
import type { Entry } from '../../client/operations/entry.ts'
import { type Random, SeededRandom } from '../../kernel/random.ts'
import type { Reply } from '../resp/reply.ts'
import type { Value } from './values.ts'

export interface Item {
  readonly value: Value
  /** Infinity: it does not expire. */
  readonly ttlMs: number
  /** Whether `ttlMs` was read, and not given by a command. */
  readonly isTtlKept?: boolean
  /** Whether `value` is an amount to add to a counter that has not been read. */
  readonly isRelative?: boolean
  /** The entry of which this is a changed form. Its tags and roles stay. */
  readonly entry?: Entry<Value>
}

/** What a command does to keys of one partition. */
export interface Step {
  readonly keys: readonly string[]
  /** `replace` does not depend on what the keys held, so they need not be read. */
  readonly access: 'read' | 'change' | 'replace'
  /** May run several times, on a new draft each time. If it throws, it has changed nothing. */
  run(draft: Draft): Reply
  /** Does the same with one call of the client. What such a step changes may depend only on whether the key exists. */
  readonly direct?: ((cache: Cache<Value>) => Promise<Reply>) | undefined
  /** Computes the reply of `direct` from the value of the key. Steps that have this function can share a fetch. */
  readonly answer?: (value: Value | undefined) => Reply
  /** Set if `direct` would change a hash, which the command has to refuse. The key is then read first. */
  readonly needsTypeCheck?: boolean
  /** Does the same without atomicity, if the keys are in several partitions or too large for one commit. Not within MULTI. */
  readonly stepwise?: ((cache: Cache<Value>) => Promise<Reply>) | undefined
  /** Set if the step only adds this to a counter. */
  readonly by?: number | undefined
}

/** A script may have to wait for the interpreter. */
export interface AnyStep extends Omit<Step, 'run'> {
  run(draft: Draft): Reply | Promise<Reply>
}

export class Draft {
  /** By key. Undefined stands for a deletion. */
  readonly changes: Map<string, Item | undefined> = new Map()
  /** The keys that were deleted at some point. That needs a permission, even if they are written again. */
  readonly deleted: Set<string> = new Set()
  readonly wallMs: number
  readonly #base: Pick<Draft, 'get'>
  #random: Random | undefined

  constructor(base: Pick<Draft, 'get'>, wallMs: number, random?: Random) {
    this.#random = random
    this.#base = base
    this.wallMs = wallMs
  }

  get random(): Random {
    this.#random ??= this.#base instanceof Draft ? this.#base.random : new SeededRandom(this.wallMs >>> 0)
    return this.#random
  }

  get(key: string): Item | undefined {
    return this.changes.has(key) ? this.changes.get(key) : this.#base.get(key)
  }

  /** An item whose time is up deletes the key. */
  put(key: string, item: Item | undefined): void {
    const isGone = item === undefined || item.ttlMs <= 0
    if (isGone) this.deleted.add(key)
    this.changes.set(key, isGone ? undefined : item)
  }

  /** Changes the value, and keeps the expiry. */
  rewrite(key: string, value: Value): void {
    this.put(key, { ttlMs: Infinity, ...this.get(key), value })
  }

  expire(key: string, ttlMs: number): void {
    const item = this.get(key)
    if (item !== undefined) this.put(key, { ...item, ttlMs, isTtlKept: false })
  }

  /** Returns what the key held. */
  delete(key: string): Item | undefined {
    const item = this.get(key)
    if (item !== undefined) this.put(key, undefined)
    return item
  }
}
