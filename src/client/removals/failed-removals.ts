/**
 * Makes up for the removals that fail in an outage (docs/reference/client.md, "Failed removals"). The application has
 * usually changed its database by then, so the entry would stay wrong until it expires. Invariants:
 *
 * - Once a removal has failed, no later call of this client sees an entry that the removal concerns. A plain read of a
 *   deleted key is a miss, and every other operation waits for the repeat.
 * - A repeat follows the writes that this client called before the removal, and precedes those that it calls after the
 *   failure (owed-removals.ts).
 * - A removal is repeated until the cluster confirms it. Otherwise the event `removalLost` reports it.
 *
 * Cost: the router consults this class only while a removal is owed.
 */

import { CacheError, type ErrorCode } from '../../kernel/errors.ts'
import { slotOf } from '../../kernel/key-table.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import type { Topology } from '../../topology/topology.ts'
import { ReadCode, TTL_MS_MAX } from '../../wire/operations.ts'
import type { Call } from '../calls/pending.ts'
import { RegionCalls } from '../calls/region-calls.ts'
import { isTransient } from '../calls/retry.ts'
import { checkKey, type RegionHandle } from '../calls/target.ts'
import type { ClientCore } from '../client-core.ts'
import type { RemovalGate } from '../connection/router.ts'
import type { FeatureHooks } from '../features.ts'
import type { DeleteMutation } from '../operations/delete.ts'
import type { CallOptions } from '../options/client-options.ts'
import { type OrderedCall, type PendingOperation, readsKeys } from '../order/pending-operation.ts'
import { type Debt, OwedRemovals } from './owed-removals.ts'
import type { LostRemoval, Removal } from './removal.ts'

/** The most keys, tags and patterns that one client remembers. */
export const FAILED_REMOVALS_MAX = 10_000
/** The most repeats that run in the background at a time. Those for which a call waits start regardless. */
const CONCURRENT_MAX = 512
const PAUSE: Backoff = { firstMs: 50, maxMs: 500 }
/** These codes, and those that a call retries, mean that the cluster did not get to decide on the removal. */
const UNANSWERED_CODES: ReadonlySet<ErrorCode> = new Set(['TIMEOUT', 'OUTCOME_UNKNOWN'])

/** Makes the client repeat this unconditional delete if it fails in an outage. Call it when the delete is called. */
export function repeatIfFailed<M extends DeleteMutation>(
  { core, region }: RegionCalls,
  mutation: M,
  options: CallOptions | undefined,
): M {
  const number = core.order.callNumber()
  mutation.onFailure = (name, error, write) => {
    if (!isRepeatable(core, error, options)) return
    const removal = { kind: 'key', name, staleMs: mutation.isStale ? TTL_MS_MAX : 0 } as const
    core.features.get(failedRemovals).add(region, removal, number, write)
  }
  return mutation
}

/** Makes the client repeat the removals if this error is that of an outage. */
export function repeatAfter(
  error: unknown,
  { core, region }: RegionCalls,
  removals: Iterable<Removal>,
  options: CallOptions | undefined,
): void {
  if (!isRepeatable(core, error, options)) return
  const number = core.order.callNumber()
  for (const removal of removals) core.features.get(failedRemovals).add(region, removal, number, undefined)
}

/** Runs a removal of many keys once the client has a topology. `close` waits for it, and an outage has it repeated. */
export function removeOrRepeat<T>(
  calls: RegionCalls,
  method: 'invalidateTags' | 'invalidate' | 'clear',
  removals: Iterable<Removal>,
  options: CallOptions | undefined,
  remove: () => Promise<T>,
): Promise<T> {
  const { router, removals: called } = calls.core
  const run = async (): Promise<T> => {
    try {
      if (!router.hasTopology) await calls.locate(method, options)
      return await remove()
    } catch (error) {
      repeatAfter(error, calls, removals, options)
      throw error
    }
  }
  return called.track(run())
}

function isRepeatable(core: ClientCore, error: unknown, options: CallOptions | undefined): boolean {
  if (!core.removals.repeatsFailures || options?.signal?.aborted === true) return false
  return error instanceof CacheError && (isTransient(error) || UNANSWERED_CODES.has(error.code))
}

function failedRemovals(core: ClientCore): FailedRemovals {
  return new FailedRemovals(core)
}

class FailedRemovals implements RemovalGate, FeatureHooks {
  readonly #core: ClientCore
  /** The regions with failed removals, by name. */
  readonly #regions = new Map<string, OwedRemovals>()
  readonly #running = new Set<Debt>()
  /** The debts that the present pass has yet to visit. Each pass visits all, so that none can starve the others. */
  #pass: Iterator<Debt> | undefined
  /** The topology against which the regions were last checked. */
  #topology: Topology | undefined
  #timer: Timer | undefined
  /** The number of pauses since the last successful repeat. */
  #pauseCount = 0
  /** Lets `close` go on. It is set while a removal is owed. */
  #onSettled: (() => void) | undefined
  #isResumeScheduled = false

  constructor(core: ClientCore) {
    this.#core = core
  }

  add(region: RegionHandle, removal: Removal, number: number, write: PendingOperation | undefined): void {
    const { router, near, order } = this.#core
    if (router.isClosed || !this.#mayRepeatIn(region.name) || !isValid(region, removal)) return
    const owed = this.#regions.getOrInsertComputed(
      region.name,
      () =>
        new OwedRemovals(new RegionCalls(this.#core, region), (refused) =>
          this.#report(region.name, refused, 'refused'),
        ),
    )
    // Neither a delete that was refused at once nor its repeat enters the call order, where warming would learn of it.
    if (removal.kind === 'key') order.of(region).noteChange(region.prefix + removal.name)
    // Reads that ran beside the removal may have filled the near cache again.
    if (removal.kind === 'key') near?.onWrite(region, removal.name)
    else if (removal.kind === 'tag') near?.dropTags(region, [removal.name])
    else near?.onBulkWrite(region)
    if (this.#size >= FAILED_REMOVALS_MAX && !owed.has(removal)) this.#report(region.name, removal, 'limit')
    else if (removal.kind === 'key') owed.addKey(removal, number, write)
    else owed.addWide(removal, number)
    this.#topology = undefined
    if (this.#onSettled !== undefined) return
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#onSettled = resolve
    void this.#core.removals.track(promise)
    router.removalGate = this
    this.#planPass()
  }

  answerAsMissing(call: Call, slot: number): boolean {
    if (!readsKeys(call) || call.needsOnlyValue !== true || call.link !== undefined) return false
    this.#adoptTopology()
    const { region } = call
    const key = call.keyOf(slot)
    if (typeof key !== 'string') return false
    const storedKey = region.prefix + key
    if (this.#regions.get(region.name)?.debtOfKey(storedKey)?.staleMs !== 0) return false
    const { order, router } = this.#core
    if (!router.hasTopology) return false
    // Other clients still see the entry, so a read that promises one order for all clients has to wait.
    const { read, coherent } = region.record(router.topology)
    const readKind = call.readKind === ReadCode.region ? ReadCode[read] : call.readKind
    if (coherent === true || readKind === ReadCode.linearizable) return false
    if (!order.of(region).isFree(storedKey, slotOf(storedKey)) || order.isReserved(region, key)) return false
    // The pause keeps a loop of such reads from holding the event loop, in which case the repeat would never be sent.
    this.#core.scheduler.after(1, () => call.receiveStored?.(slot, undefined))
    return true
  }

  holds(call: OrderedCall, slot: number, partition: number): boolean {
    const operation = call.pendingOf?.(slot)
    const reader = readsKeys(call) ? call : undefined
    const regionName = operation?.region.name ?? reader?.region.name
    if (regionName === undefined) return false
    this.#adoptTopology()
    const owed = this.#regions.get(regionName)
    if (owed === undefined) return false
    const storedKeys = [operation?.key ?? `${reader?.region.prefix}${reader?.keyOf(slot)}`]
    for (let entry = operation?.entry; entry !== undefined; entry = entry.nextKeyEntry)
      storedKeys.push(entry.queue.key)
    const number = operation?.number ?? Number.POSITIVE_INFINITY
    let isHeld = false
    for (const debt of [owed.debtOfPartition(partition), ...storedKeys.map((key) => owed.debtOfKey(key))]) {
      if (debt === undefined || number <= debt.since) continue
      isHeld = true
      // The repeat cannot be submitted now, because the router is in the middle of routing this operation.
      if (!this.#running.has(debt)) this.#core.scheduler.endOfTurn(() => this.#start(debt))
    }
    return isHeld
  }

  hasRemovalAfter(region: RegionHandle, key: string, number: number): boolean {
    return this.#regions.get(region.name)?.hasRemovalAfter(region.prefix + key, number) === true
  }

  close(): void {
    for (const [name, owed] of this.#regions)
      for (const removal of owed.removals()) this.#report(name, removal, 'closed')
    this.#regions.clear()
    this.#endIfSettled()
  }

  get #size(): number {
    return this.#regions.values().reduce((sum, { size }) => sum + size, 0)
  }

  /**
   * A repeat may remove a newer value of another client. That costs only a miss, except where entries are not to be
   * lost. A client that has never connected remembers everything, and decides when it learns the settings.
   */
  #mayRepeatIn(regionName: string): boolean {
    const { hasTopology, topology } = this.#core.router
    if (!hasTopology) return true
    const record = topology.regions.find(({ name }) => name === regionName)
    return record !== undefined && record.write === undefined && record.keepAfterLoss !== true
  }

  #adoptTopology(): void {
    const { hasTopology, topology } = this.#core.router
    if (!hasTopology || topology === this.#topology) return
    this.#topology = topology
    for (const [name, owed] of this.#regions) {
      if (this.#mayRepeatIn(name)) owed.assignPartitions(topology)
      else this.#regions.delete(name)
    }
  }

  #planPass(): void {
    const { scheduler, random } = this.#core
    this.#timer = scheduler.after(backoffMs(PAUSE, this.#pauseCount++, random), () => {
      this.#planPass()
      this.#adoptTopology()
      if (this.#endIfSettled() || !this.#core.router.hasTopology) return
      this.#pass ??= this.#regions.values().flatMap((owed) => owed.debts())
      this.#continuePass()
    })
  }

  #continuePass(): void {
    const { pending, router } = this.#core
    // While the cluster is away, one repeat is enough to find out whether it is back.
    const runningMax = router.isClusterAway ? 1 : Math.min(CONCURRENT_MAX, Math.ceil(pending.max / 4))
    while (this.#pass !== undefined && this.#running.size < runningMax) {
      const next = this.#pass.next()
      if (next.done === true) this.#pass = undefined
      else this.#start(next.value)
    }
  }

  #start(debt: Debt): void {
    if (this.#onSettled === undefined || this.#running.has(debt) || !debt.isReady()) return
    this.#running.add(debt)
    debt.repeat().then(
      () => {
        this.#running.delete(debt)
        this.#pauseCount = 0
        this.#resumeCalls()
        if (!this.#endIfSettled()) this.#continuePass()
      },
      // The debt stays, so a later pass tries again.
      () => this.#running.delete(debt),
    )
  }

  #resumeCalls(): void {
    if (this.#isResumeScheduled) return
    this.#isResumeScheduled = true
    this.#core.scheduler.endOfTurn(() => {
      this.#isResumeScheduled = false
      this.#core.router.retryWaiting()
    })
  }

  #endIfSettled(): boolean {
    if (this.#size > 0) return false
    this.#regions.clear()
    this.#timer?.cancel()
    this.#pass = undefined
    this.#pauseCount = 0
    this.#core.router.removalGate = undefined
    this.#onSettled?.()
    this.#onSettled = undefined
    return true
  }

  #report(region: string, { kind, name }: Removal, reason: LostRemoval['reason']): void {
    this.#core.status.reportLostRemoval({ region, kind, name, reason })
  }
}

/** During an outage, a call can fail before its key has been checked. */
function isValid(region: RegionHandle, { kind, name }: Removal): boolean {
  try {
    if (kind === 'key') checkKey(region, name)
    return true
  } catch {
    return false
  }
}
