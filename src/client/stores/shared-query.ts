/**
 * Combines the requests of concurrent callers into one database query. A caller never joins a query that has begun,
 * because that query could return a row from before the caller's request.
 *
 * While a query runs, new requests collect in a batch. The batch starts when no query is running any more, when it is
 * full, or after a wait. That wait protects the connections of the database, so it grows with the number of running
 * queries. A long wait behind a single query would delay each of the consecutive loads or writes of a busy key.
 */

import type { Scheduler, Timer } from '../../kernel/scheduler.ts'

export interface SharedQueryPorts<Item, Result> {
  readonly scheduler: Scheduler
  readonly batchSize: number
  /** How long the first caller waits for others while no query runs. */
  gatherMs(): number
  run(items: ReadonlyMap<string, Item>): Promise<Result>
}

interface Batch<Item, Result> {
  readonly items: Map<string, Item>
  readonly result: Promise<Result>
  readonly begin: () => void
  readonly timer: Timer
}

const WAIT_MS_PER_QUERY = 1
const WAIT_MS_MAX = 10

export class SharedQuery<Item, Result> {
  readonly #ports: SharedQueryPorts<Item, Result>
  #openBatch: Batch<Item, Result> | undefined
  #runningQueries = 0

  constructor(ports: SharedQueryPorts<Item, Result>) {
    this.#ports = ports
  }

  /** Adds an item to the next batch, and resolves to that batch's result. It replaces an earlier item of the key. */
  add(key: string, item: Item): Promise<Result> {
    const batch = this.#openBatch ?? this.#createBatch()
    batch.items.set(key, item)
    if (batch.items.size >= this.#ports.batchSize) this.#start(batch)
    return batch.result
  }

  #createBatch(): Batch<Item, Result> {
    const { scheduler } = this.#ports
    const { promise: begun, resolve: begin } = Promise.withResolvers<void>()
    // Starting from a promise runs the query in the async context of its first caller, and so in that caller's trace.
    const result = begun.then(() => this.#run(batch.items))
    const waitMs =
      this.#runningQueries > 0
        ? Math.min(WAIT_MS_MAX, this.#runningQueries * WAIT_MS_PER_QUERY)
        : this.#ports.gatherMs()
    const start = (): void => this.#start(batch)
    const batch: Batch<Item, Result> = {
      items: new Map(),
      result,
      begin,
      timer: scheduler.after(waitMs, start),
    }
    // A timer takes at least a millisecond, so the next event-loop turn is sooner.
    if (waitMs === 0) scheduler.nextTurn(start)
    this.#openBatch = batch
    return batch
  }

  #start(batch: Batch<Item, Result>): void {
    if (batch !== this.#openBatch) return
    this.#openBatch = undefined
    batch.timer.cancel()
    this.#runningQueries++
    batch.begin()
  }

  #run(items: ReadonlyMap<string, Item>): Promise<Result> {
    return this.#ports.run(items).finally(() => {
      if (--this.#runningQueries === 0 && this.#openBatch !== undefined) this.#start(this.#openBatch)
    })
  }
}
