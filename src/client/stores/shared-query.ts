/**
 * Lets concurrent callers share one call of a store. A caller never joins a call that has begun: it could get a row
 * from before its own request.
 *
 * While a call runs, callers gather for the next one. They wait until that call ends, the batch is full, or WAIT_MS_MAX
 * is over.
 */

import type { Scheduler, Timer } from '../../kernel/scheduler.ts'

export interface SharedQueryPorts<Item, Result> {
  readonly scheduler: Scheduler
  readonly batchSize: number
  /** How long the first caller waits for others while no call runs. */
  gatherMs(): number
  run(items: ReadonlyMap<string, Item>): Promise<Result>
}

interface Batch<Item, Result> {
  readonly items: Map<string, Item>
  readonly result: Promise<Result>
  readonly begin: () => void
  readonly timer: Timer
}

const WAIT_MS_MAX = 10

export class SharedQuery<Item, Result> {
  readonly #ports: SharedQueryPorts<Item, Result>
  #next: Batch<Item, Result> | undefined
  #running = 0

  constructor(ports: SharedQueryPorts<Item, Result>) {
    this.#ports = ports
  }

  /** Adds an item to the next batch, and resolves to that batch's result. It replaces an earlier item of the key. */
  add(key: string, item: Item): Promise<Result> {
    const batch = this.#next ?? this.#open()
    batch.items.set(key, item)
    if (batch.items.size >= this.#ports.batchSize) this.#start(batch)
    return batch.result
  }

  #open(): Batch<Item, Result> {
    const { scheduler } = this.#ports
    let begin = (): void => {}
    // Starting from a promise runs the query in the async context of its first caller, and so in that caller's trace.
    const result = new Promise<void>((resolve) => {
      begin = resolve
    }).then(() => this.#run(batch.items))
    const waitMs = this.#running > 0 ? WAIT_MS_MAX : this.#ports.gatherMs()
    const start = (): void => this.#start(batch)
    const batch: Batch<Item, Result> = {
      items: new Map(),
      result,
      begin,
      timer: scheduler.after(waitMs, start),
    }
    // A timer takes at least a millisecond, so the next event-loop turn is sooner.
    if (waitMs === 0) scheduler.nextTurn(start)
    this.#next = batch
    return batch
  }

  #start(batch: Batch<Item, Result>): void {
    if (batch !== this.#next) return
    this.#next = undefined
    batch.timer.cancel()
    this.#running++
    batch.begin()
  }

  #run(items: ReadonlyMap<string, Item>): Promise<Result> {
    return this.#ports.run(items).finally(() => {
      if (--this.#running === 0 && this.#next !== undefined) this.#start(this.#next)
    })
  }
}
