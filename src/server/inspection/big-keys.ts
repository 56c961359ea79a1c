/**
 * Finds the biggest values of which this node is primary, by a walk over its entries when somebody asks.
 *
 * The walk visits about ENTRIES_PER_TURN entries in each turn of the event loop. Concurrent callers share one walk, and
 * its result is reused until the node has rested REST_FACTOR times as long as the walk worked. So polling takes 1 % of
 * the node's time at most.
 */

import { type Engine, type EntryIndex, HASH_END } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { isHiddenRegion } from '../../replication/state/regions/hidden-regions.ts'

export interface BigKey {
  readonly regionId: number
  readonly key: Uint8Array
  readonly bytes: number
}

export interface BigKeysFound {
  readonly keys: readonly BigKey[]
  readonly searching: boolean
  readonly ageMs: number
}

interface Search {
  readonly begunMs: number
  /** The biggest keys of each region id, in descending order of size. */
  readonly found: Map<number, BigKey[]>
}

const PER_REGION = 100
const ENTRIES_PER_TURN = 2048
const REST_FACTOR = 100
/** The longest time that `find` waits for the walk. It then returns the previous result, or a partial one. */
const WAIT_MS = 1000

export class BigKeys {
  readonly #clock: Clock
  readonly #scheduler: Scheduler
  #finished: Search | undefined
  #running: { readonly search: Search; readonly ended: Promise<void> } | undefined
  #restUntilMs = Number.NEGATIVE_INFINITY
  #isClosed = false

  constructor(clock: Clock, scheduler: Scheduler) {
    this.#clock = clock
    this.#scheduler = scheduler
  }

  /** Returns the biggest keys, and starts a walk if one is due. The entries may have changed since they were found. */
  async find(engine: Engine): Promise<BigKeysFound> {
    const begunMs = this.#clock.monotonicMs()
    if (this.#running === undefined && begunMs >= this.#restUntilMs) {
      const search: Search = { begunMs, found: new Map() }
      this.#running = { search, ended: this.#walk(engine, search) }
    }
    const running = this.#running
    if (running !== undefined)
      await new Promise<void>((resolve, reject) => {
        const timer = this.#scheduler.after(WAIT_MS, resolve)
        running.ended.finally(() => timer.cancel()).then(resolve, reject)
      })
    const search = this.#finished ?? running?.search
    return {
      keys: [...(search?.found.values() ?? [])].flat(),
      searching: this.#running !== undefined,
      ageMs: Math.round(this.#clock.monotonicMs() - (search?.begunMs ?? begunMs)),
    }
  }

  close(): void {
    this.#isClosed = true
  }

  async #walk(engine: Engine, search: Search): Promise<void> {
    const steps = walk(engine, search.found)
    let workedMs = 0
    try {
      for (let isDone = false; !isDone; ) {
        await new Promise<void>((resolve) => this.#scheduler.nextTurn(resolve))
        if (this.#isClosed) return
        const startMs = this.#clock.monotonicMs()
        isDone = steps.next().done === true
        workedMs += this.#clock.monotonicMs() - startMs
      }
      this.#finished = search
    } finally {
      this.#running = undefined
      this.#restUntilMs = this.#clock.monotonicMs() + REST_FACTOR * workedMs
    }
  }
}

/** Yields between pages of the index. The cursor is a hash, which stays valid whatever changes meanwhile. */
function* walk(engine: Engine, found: Map<number, BigKey[]>): Generator<void> {
  const page: EntryIndex[] = []
  let visited = 0
  for (const partition of engine.partitions()) {
    for (let hash = 0; hash < HASH_END && engine.hasPartition(partition) && engine.isPrimary(partition); ) {
      page.length = 0
      hash = engine.collectFrom(partition, hash, page)
      for (const entry of page) if (!engine.isCleared(entry)) consider(engine, entry, found)
      visited += 1 + page.length
      if (visited < ENTRIES_PER_TURN) continue
      visited = 0
      yield
    }
  }
}

function consider(engine: Engine, entry: EntryIndex, found: Map<number, BigKey[]>): void {
  const regionId = engine.regionId(entry)
  if (isHiddenRegion(regionId)) return
  const bytes = engine.valueBytes(entry)
  const biggest = found.get(regionId) ?? []
  if (bytes <= (biggest[PER_REGION - 1]?.bytes ?? -1)) return
  const key = new ByteWriter(engine.keyBytes(entry))
  engine.copyKey(entry, key)
  const at = biggest.findLastIndex((other) => other.bytes >= bytes) + 1
  biggest.splice(at, 0, { regionId, key: key.toBytes(), bytes })
  biggest.length = Math.min(biggest.length, PER_REGION)
  found.set(regionId, biggest)
}
