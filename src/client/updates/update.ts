/**
 * Implements `update` (docs/internals/features/updates.md). The updates of a key that follow each other in this client
 * form a *group*, which reads the entry once, applies all changes, and writes the result on the condition that the entry
 * is still the same. If it is not, the group asks the node for a turn, and starts over.
 *
 * Invariants:
 * - A group holds one place in the order of the calls on its key. A call joins only while nothing follows that place
 *   but reads that it may pass (passed-reads.ts).
 * - No caller gets a result before the group's write is confirmed, because the result may rest on the other changes.
 * - A group starts over only if a node has said that its condition failed. Any error ends it.
 * - A group that has ended, or has no calls left, neither holds a turn nor waits for one.
 */

import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import type { Deadline } from '../calls/call.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { replicationOf } from '../calls/replication.ts'
import { signalError } from '../calls/signals.ts'
import { checkKey } from '../calls/target.ts'
import { durabilityCode } from '../options/client-options.ts'
import type { UpdateOptions } from '../options/methods.ts'
import { type Change, Draft, type Settled, type Wishes, wishesOf } from './draft.ts'
import { UpdateSteps } from './update-steps.ts'

/** The changes of a group run without a break, so their number bounds the delay of the event loop. */
const MEMBERS_MAX = 256
/** A group times out with its first call. A later call joins only if it loses at most this share of its time. */
const LOST_TIME_SHARE_MAX = 0.1

interface Member {
  readonly change: Change
  readonly wishes: Wishes
  /** How many of the reads that the group has passed were made before this call. */
  readonly earlierReadCount: number
  readonly settle: (result: Settled) => void
}

/** The last group of each key, by region, format and key. */
function lastGroups(): Map<string, Group> {
  return new Map()
}

export function update(
  calls: RegionCalls,
  key: string,
  change: Change,
  uncheckedOptions: UpdateOptions | undefined,
  hasStore: boolean,
): Promise<unknown> {
  return calls.enter('update', key, uncheckedOptions, (givenOptions) => {
    if (typeof change !== 'function')
      throw invalidArgument(
        'update needs a function of the current value: update(key, (value) => …, options)',
      )
    if (hasStore) throw copiesOfRowsError(calls.region.name)
    if (givenOptions?.signal?.aborted === true) throw signalError(givenOptions.signal.reason)
    const { core, region } = calls
    if (core.pending.count >= core.pending.max)
      throw new CacheError('OVERLOADED', `${core.pending.max} operations are pending (maxPending)`)
    if (typeof key !== 'string') checkKey(region, key)
    const wishes = wishesOf(calls, givenOptions)
    durabilityCode(givenOptions?.durability)
    replicationOf(givenOptions)
    const groups = core.features.get(lastGroups)
    const id = `${region.name}\n${region.formatId}\n${region.prefix}${key}`
    // The options are used later, when the caller may have changed its object.
    const options = givenOptions && { ...givenOptions }
    const last = groups.get(id)
    if (last?.accepts(options) === true) return last.add(change, wishes, options?.signal)
    const group = new Group(calls, key, options)
    const result = group.add(change, wishes, options?.signal)
    groups.set(id, group)
    void group.run().then(() => groups.get(id) === group && groups.delete(id))
    return result
  })
}

function copiesOfRowsError(region: string): CacheError {
  return invalidArgument(
    `the entries of the region ${region} are copies of rows in a database: change the row in a transaction of the database, and call evict`,
  )
}

class Group {
  readonly #calls: RegionCalls
  readonly #key: string
  /** The options of the first call, which say how the group writes. */
  readonly #options: UpdateOptions | undefined
  readonly #deadline: Deadline
  readonly #steps: UpdateSteps
  readonly #members = new Set<Member>()
  /** Ends the wait for a turn when all calls were aborted. Only a group that has lost needs it. */
  #wait: AbortController | undefined
  #state: 'reading' | 'writing' | 'over' = 'reading'

  constructor(calls: RegionCalls, key: string, options: UpdateOptions | undefined) {
    this.#calls = calls
    this.#key = key
    this.#options = options
    this.#deadline = { ...calls.core.deadline(options) }
    this.#steps = new UpdateSteps(calls, key, this.#deadline)
  }

  accepts(options: UpdateOptions | undefined): boolean {
    const { core } = this.#calls
    const lostMs = core.deadline(options).deadlineMs - this.#deadline.deadlineMs
    return (
      this.#state === 'reading' &&
      this.#members.size > 0 &&
      this.#members.size < MEMBERS_MAX &&
      options?.durability === this.#options?.durability &&
      options?.replication === this.#options?.replication &&
      // A node may refuse a write because of its roles, and that must not fail calls which name none.
      (options?.accessControl === undefined) === (this.#options?.accessControl === undefined) &&
      lostMs >= 0 &&
      lostMs <= core.timeoutMs(options) * LOST_TIME_SHARE_MAX &&
      this.#steps.tryJoin(options)
    )
  }

  add(change: Change, wishes: Wishes, signal: AbortSignal | undefined): Promise<unknown> {
    const { pending, signals } = this.#calls.core
    if (wishes.settings.tags !== undefined) this.#steps.addTags(wishes.settings.tags)
    // The first call is counted with the requests of the group.
    const count = Math.min(1, this.#members.size)
    pending.count += count
    return new Promise((resolve, reject) => {
      const settle = (result: Settled): void => {
        if (!this.#members.delete(member)) return
        pending.count -= count
        stopWatching?.()
        if ('error' in result) reject(result.error)
        else resolve(result.value)
      }
      const member = { change, wishes, earlierReadCount: this.#steps.passedReads.count, settle }
      const stopWatching =
        signal &&
        signals.watch(signal, (reason) => {
          settle({ error: this.#aborted(reason) })
          if (this.#members.size === 0) this.#wait?.abort()
        })
      this.#members.add(member)
    })
  }

  /** Never rejects. */
  async run(): Promise<void> {
    const { pending } = this.#calls.core
    pending.hold()
    try {
      while (!(await this.#attempt())) {
        this.#wait ??= new AbortController()
        if (this.#members.size === 0) this.#wait.abort()
        await this.#steps.awaitTurn(this.#wait.signal)
      }
    } catch (error) {
      this.#steps.giveUpTurn()
      this.#steps.passedReads.onFailure(error)
      this.#steps.leaveOrder(error)
      for (const { settle } of this.#members)
        settle({ error: this.#calls.failure(error, 'update', this.#key) })
    } finally {
      this.#state = 'over'
      pending.release()
    }
  }

  /** @returns false if another write has come between the read and the write */
  async #attempt(): Promise<boolean> {
    const original = await this.#steps.read()
    // A caller without the store learns only from the topology, which the read has waited for, that there is a database.
    const { core, region } = this.#calls
    if (region.record(core.router.topology).write !== undefined) throw copiesOfRowsError(region.name)
    const draft = await Draft.of(this.#calls, this.#key, original)
    // A change may call `update` itself, which must begin another group.
    this.#state = 'writing'
    const { passedReads } = this.#steps
    passedReads.beginAttempt()
    const results = [...this.#members].map(({ change, wishes, earlierReadCount, settle }) => {
      passedReads.assign(draft.value, earlierReadCount)
      return { settle, result: draft.apply(change, wishes) }
    })
    passedReads.assign(draft.value)
    const outcome = await this.#steps.write(draft, this.#options)
    if (outcome === 'conflict') {
      this.#state = 'reading'
      return false
    }
    this.#steps.leaveOrder(outcome)
    for (const { settle, result } of results) settle(result)
    if (draft.isChanged) passedReads.answer()
    return true
  }

  #aborted(reason: unknown): CacheError {
    const cause = signalError(reason)
    const text =
      'the update was aborted while it was being written: read the key to find out whether it took effect'
    const error = this.#state === 'writing' ? new CacheError('OUTCOME_UNKNOWN', text, { cause }) : cause
    return this.#calls.failure(error, 'update', this.#key)
  }
}
