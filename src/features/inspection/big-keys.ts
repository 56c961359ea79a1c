/**
 * Finds the biggest values in the partitions of which this node is primary, by walking their entries on demand.
 *
 * The walk runs in the slices of the work scheduler. Concurrent callers share one walk. Its result is reused for
 * IDLE_FACTOR times the walk's working time, so polling takes at most 1 % of the node's time.
 */

import { type Engine, type EntryIndex, HASH_END } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import type { WorkScheduler } from '../../kernel/timing/work-scheduler.ts'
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

interface WalkResult {
  readonly begunMs: number
  /** The biggest keys of each region id, in descending order of size. */
  readonly keysByRegion: Map<number, BigKey[]>
}

const KEYS_PER_REGION = 100
const IDLE_FACTOR = 100
/** The longest time that `find` waits for the walk. It then returns the previous result, or a partial one. */
const WAIT_MS = 1000

export class BigKeys {
  readonly #clock: Clock
  readonly #work: WorkScheduler
  #lastResult: WalkResult | undefined
  #runningWalk: { readonly result: WalkResult; readonly ended: Promise<void> } | undefined
  #nextWalkMs = Number.NEGATIVE_INFINITY
  #isClosed = false

  constructor(clock: Clock, work: WorkScheduler) {
    this.#clock = clock
    this.#work = work
  }

  /** Returns the biggest keys, and starts a walk if one is due. The entries may have changed since they were found. */
  async find(engine: Engine): Promise<BigKeysFound> {
    const begunMs = this.#clock.monotonicMs()
    if (this.#runningWalk === undefined && begunMs >= this.#nextWalkMs) {
      const result: WalkResult = { begunMs, keysByRegion: new Map() }
      this.#runningWalk = { result, ended: this.#walk(engine, result) }
    }
    const running = this.#runningWalk
    if (running !== undefined)
      await new Promise<void>((resolve, reject) => {
        const timer = this.#work.scheduler.after(WAIT_MS, resolve)
        running.ended.finally(() => timer.cancel()).then(resolve, reject)
      })
    const result = this.#lastResult ?? running?.result
    return {
      keys: [...(result?.keysByRegion.values() ?? [])].flat(),
      searching: this.#runningWalk !== undefined,
      ageMs: Math.round(this.#clock.monotonicMs() - (result?.begunMs ?? begunMs)),
    }
  }

  close(): void {
    this.#isClosed = true
  }

  async #walk(engine: Engine, result: WalkResult): Promise<void> {
    const steps = walk(engine, result.keysByRegion)
    let workedMs = 0
    try {
      for (let isDone = false; !isDone;) {
        await this.#work.turn('inspection')
        if (this.#isClosed) return
        const startMs = this.#clock.monotonicMs()
        do isDone = steps.next().done === true
        while (!isDone && !this.#work.isSliceOver())
        workedMs += this.#clock.monotonicMs() - startMs
      }
      this.#lastResult = result
    } finally {
      this.#runningWalk = undefined
      this.#nextWalkMs = this.#clock.monotonicMs() + IDLE_FACTOR * workedMs
    }
  }
}

/** Yields between pages of the index. The cursor is a hash, so it stays valid when entries change during a pause. */
function* walk(engine: Engine, keysByRegion: Map<number, BigKey[]>): Generator<void> {
  const page: EntryIndex[] = []
  for (const partition of engine.partitions()) {
    for (let hash = 0; hash < HASH_END && engine.hasPartition(partition) && engine.isPrimary(partition);) {
      page.length = 0
      hash = engine.collectFrom(partition, hash, page)
      for (const entry of page) if (!engine.isCleared(entry)) addIfAmongBiggest(engine, entry, keysByRegion)
      yield
    }
  }
}

function addIfAmongBiggest(engine: Engine, entry: EntryIndex, keysByRegion: Map<number, BigKey[]>): void {
  const regionId = engine.regionId(entry)
  if (isHiddenRegion(regionId)) return
  const bytes = engine.valueBytes(entry)
  const biggest = keysByRegion.get(regionId) ?? []
  if (bytes <= (biggest[KEYS_PER_REGION - 1]?.bytes ?? -1)) return
  const key = new ByteWriter(engine.keyBytes(entry))
  engine.copyKey(entry, key)
  const at = biggest.findLastIndex((other) => other.bytes >= bytes) + 1
  biggest.splice(at, 0, { regionId, key: key.toBytes(), bytes })
  biggest.length = Math.min(biggest.length, KEYS_PER_REGION)
  keysByRegion.set(regionId, biggest)
}
