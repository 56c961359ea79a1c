/**
 * The requests of a group of updates: the read, the conditional write, and the wait for a turn. They share one deadline,
 * and one place in the order of the calls on their key.
 */

import { CacheError, quoteKey } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { roleTag } from '../../kernel/role-tags.ts'
import { DurabilityCode, Flag, Keeps, Opcode, ReadCode, writeUpdate } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import type { CallServices, Deadline } from '../calls/call.ts'
import { DescribedCall } from '../calls/described-call.ts'
import {
  encodeTags,
  listOfTags,
  type Mutation,
  type WriteDefaults,
  type WriteOutcome,
} from '../calls/mutation.ts'
import { expectStatus, ReadCall } from '../calls/read-call.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { readFailedCondition } from '../calls/shown-entry.ts'
import { WriteCall } from '../calls/write-call.ts'
import { type RawValue, rawCodec } from '../codecs/raw-value.ts'
import { type Entry, type EntryHead, readVersion } from '../operations/entry.ts'
import { FAILING_CONDITION } from '../operations/failing-condition.ts'
import { SetMutation } from '../operations/set.ts'
import { durabilityCode, type WriteOptions } from '../options/client-options.ts'
import { explainTimeout } from '../order/busy-keys.ts'
import type { CallOrder } from '../order/call-order.ts'
import type { PendingOperation } from '../order/pending-operation.ts'
import type { StoredEntry } from '../order/pending-writes.ts'
import type { Draft, Original } from './draft.ts'
import { PassedReads } from './passed-reads.ts'

/** A turn lasts twice as long as the attempt that has failed, and this much more for a pause of the process. */
const TURN_MARGIN_MS = 20
/** To use a turn, a group needs three round trips: the request for it, the read and the write. A fourth is the margin. */
const ROUND_TRIPS_PER_TURN = 4

export class UpdateSteps {
  readonly passedReads: PassedReads = new PassedReads()
  readonly #calls: RegionCalls
  readonly #key: string
  readonly #deadline: Deadline
  /** The services of the client, with a codec that leaves values as they are stored. */
  readonly #services: CallServices
  /** The entry by which a later invalidation of this client finds the group, and looks for an unconfirmed write. */
  readonly #entry: StoredEntry & { readonly tags: string[] }
  #place: PendingOperation | undefined
  /** The middle of the group's time, in monotonic milliseconds. */
  readonly #halfTimeMs: number
  #attemptBeganMs = 0
  #writeBeganMs = 0
  #conflictCount = 0
  /** The token of the turn that the group holds, or 0. */
  #turn = 0

  constructor(calls: RegionCalls, key: string, deadline: Deadline) {
    const { core, region } = calls
    const { router, clock, signals } = core
    this.#calls = calls
    this.#key = key
    this.#deadline = deadline
    this.#halfTimeMs = (clock.nowMs() + deadline.deadlineMs) / 2
    this.#services = {
      router,
      clock,
      signals,
      values: core.features.get(rawCodec),
      wallMs: () => core.wallMs(),
    }
    this.#entry = { region, key, tags: [], isUpdate: true }
  }

  /**
   * Whether a new update may join the group, in which case it passes the reads behind the group. It may not if this
   * client has made an invalidation since the group began, or a call on the key that cannot be passed.
   */
  tryJoin(options: WriteOptions | undefined): boolean {
    const { core, region } = this.#calls
    core.order.sendReserved(region, this.#key, true)
    const place = this.#place
    if (place === undefined || place.overtakenBy !== undefined || place.matchingInvalidations !== undefined)
      return false
    if (core.router.removalGate?.hasRemovalAfter(region, this.#key, place.number) === true) return false
    return this.passedReads.tryPass(place, this.#isDurable(options))
  }

  /** Announces the tags that an update gives the entry. */
  addTags(tags: string | readonly string[]): void {
    for (const tag of listOfTags(tags)) if (!this.#entry.tags.includes(tag)) this.#entry.tags.push(tag)
  }

  async read(): Promise<Original | undefined> {
    const { core, region, readKind } = this.#calls
    const kind = readKind === ReadCode.linearizable ? readKind : ReadCode.majority
    const call = new UpdateRead(
      this.#services,
      region,
      this.#key,
      Opcode.getEntry,
      kind,
      0,
      this.#deadline,
      undefined,
    )
    call.begin(this.#entry, this.#place)
    this.#attemptBeganMs = core.clock.exactMs()
    const entry = this.#calls.send(call, undefined)
    // Later reads must miss the near cache from now on, so that they wait behind the group.
    if (this.#place === undefined) {
      this.#place = call.pendingOf(0)
      core.near?.onWrite(region, this.#key)
    }
    try {
      const original = await entry
      this.#onRead()
      return original as Original | undefined
    } catch (error) {
      // A repeated read that had little time left has not timed out because of its node.
      const lackedTime = this.#conflictCount > 0 && this.#attemptBeganMs > this.#halfTimeMs
      throw lackedTime && error instanceof CacheError && error.code === 'TIMEOUT'
        ? this.#tooBusy(error)
        : error
    }
  }

  /** Stores the draft, unless it is the entry that was read. @returns the version that was stored, if any */
  async write(draft: Draft, options: WriteOptions | undefined): Promise<Version | 'conflict' | undefined> {
    const { core, region, defaults } = this.#calls
    if (!draft.isChanged && draft.original !== undefined) {
      this.giveUpTurn()
      return undefined
    }
    const mutation = draft.isChanged
      ? new UpdateMutation(draft, this.#turn, options, defaults)
      : new AbsenceCheck(this.#turn, options, defaults)
    if (draft.value !== undefined) {
      this.#services.values.encode(draft.value)
      mutation.setValue(this.#services.values, core.valueBytesMax, core.copies)
    }
    mutation.entry = this.#entry
    this.#writeBeganMs = core.clock.exactMs()
    const call = new WriteCall(this.#services, region, this.#key, mutation, this.#deadline, 'update', false)
    if (this.#place !== undefined) call.continueWrite(this.#place)
    const outcome = await this.#calls.send(call, undefined)
    this.#turn = 0
    if (outcome === false) return 'conflict'
    return outcome === true ? undefined : (outcome as Version)
  }

  /** Resolves when the group should try again. @param signal fires when no call is left in the group */
  async awaitTurn(signal: AbortSignal): Promise<void> {
    const { core } = this.#calls
    const attemptMs = core.clock.exactMs() - this.#attemptBeganMs
    const readMs = this.#writeBeganMs - this.#attemptBeganMs
    // The slower request may have waited for an earlier call or for a failover.
    const roundTripMs = Math.min(readMs, attemptMs - readMs)
    const lastChanceMs = this.#deadline.deadlineMs - ROUND_TRIPS_PER_TURN * roundTripMs
    const queue = this.#place?.entry?.queue
    // A request that is answered at once takes less time than the attempt did.
    const longWaitFromMs = core.clock.exactMs() + attemptMs
    let hasWaitedInLine = false
    this.#conflictCount++
    if (queue !== undefined) queue.turnWaitEndMs = Number.POSITIVE_INFINITY
    try {
      this.#turn = await this.#requestTurn(
        this.#deadline,
        Math.ceil(2 * attemptMs + TURN_MARGIN_MS),
        lastChanceMs,
        signal,
      ).finally(() => {
        hasWaitedInLine = core.clock.exactMs() > longWaitFromMs
        if (queue !== undefined) queue.turnWaitEndMs = core.clock.nowMs()
      })
    } catch (error) {
      throw error instanceof CacheError && error.code === 'TIMEOUT'
        ? this.#tooBusy(error, hasWaitedInLine)
        : error
    }
    // A write that times out has an unknown outcome, so a hopeless attempt is not begun.
    if (core.clock.nowMs() >= (this.#turn > 0 ? this.#deadline.deadlineMs : lastChanceMs))
      throw this.#tooBusy(undefined, hasWaitedInLine)
  }

  /** Passes on the turn that the group holds, if any. The request has its own deadline, as the group's may be over. */
  giveUpTurn(): void {
    if (this.#turn > 0) this.#requestTurn(this.#calls.core.deadline(undefined)).catch(() => {})
  }

  /** Lets the later calls on the key go on. */
  leaveOrder(outcome: unknown): void {
    this.#place?.end(outcome)
  }

  /** Asks for a turn of `turnMs` that begins by `lastChanceMs`, or gives up the turn that the group holds. */
  #requestTurn(deadline: Deadline, turnMs = 0, lastChanceMs = 0, signal?: AbortSignal): Promise<number> {
    const { core, region } = this.#calls
    const token = this.#turn
    this.#turn = 0
    const call = new DescribedCall(deadline, {
      operation: 'update',
      key: this.#key,
      opcode: Opcode.turn,
      region,
      at: this.#key,
      write: (w) => {
        w.varint(token)
        w.varint(turnMs)
        w.varint(Math.max(0, Math.ceil(lastChanceMs - core.clock.nowMs())))
      },
      read: (r) => r.varint(),
    })
    return this.#calls.send(call, signal && { signal })
  }

  /** Whether a quorum confirms a write with these options. It is false while the region's default is unknown. */
  #isDurable(options: WriteOptions | undefined): boolean {
    const { core, region, defaults } = this.#calls
    const code = options?.durability === undefined ? defaults.durability : durabilityCode(options.durability)
    if (code !== DurabilityCode.region) return code !== DurabilityCode.one
    return core.router.topology.regions.some(
      ({ name, durability }) => name === region.name && durability !== 'one',
    )
  }

  /** Records the facts by which a timeout of this group, or of a call behind it, is explained. */
  #onRead(): void {
    const place = this.#place
    if (place?.entry === undefined) return
    const nowMs = this.#calls.core.clock.nowMs()
    place.entry.queue.lastUpdateReadAtMs = nowMs
    // The earlier calls have left the group most of its time, so they are not to blame if it times out.
    if (nowMs <= this.#halfTimeMs) place.heldSinceMs = -1
  }

  /** Explains the timeout of a group that has had a conflict. */
  #tooBusy(cause?: CacheError, hasWaitedInLine = false): CacheError {
    const key = quoteKey(this.#key)
    const text = hasWaitedInLine
      ? `the update waited in vain for its turn at the key ${key}, which other clients update too: raise timeout, spread the value over several keys, or run \`ringcache status\` if other keys are slow too`
      : `other writes kept changing the key ${key}, and the update has lost ${this.#conflictCount} times: raise timeout, spread the value over several keys, or change the key only with update`
    return (this.#place && explainTimeout(this.#place)) ?? new CacheError('TIMEOUT', text, { cause })
  }
}

/** Reads the entry. It takes the place of a write in the order of the calls, and leaves that place to the next step. */
class UpdateRead extends ReadCall {
  #entry: StoredEntry | undefined

  begin(entry: StoredEntry, place: PendingOperation | undefined): void {
    this.#entry = entry
    this.pending = place
    if (place !== undefined) place.call = this
  }

  override enqueue(order: CallOrder): void {
    this.pending ??= order.enterWrite(this, 0, this.region, this.keyOf(), 0)
    this.pending.hasSteps = true
    this.pending.region.queueOf(this.pending.key).hasHadUpdates = true
  }

  entriesOf(): StoredEntry[] {
    return this.#entry === undefined ? [] : [this.#entry]
  }

  /** A node in this process must not answer at once, because earlier calls may be waiting. */
  override describe(): boolean {
    return false
  }

  override leaveOrder(): void {}

  override receive(_slot: number, entry: unknown, head?: EntryHead): void {
    const { staleAtMs = 0, expiresAtMs = 0 } = head?.meta ?? {}
    this.resolve(entry && { ...(entry as Entry<RawValue>), graceMs: staleAtMs && expiresAtMs - staleAtMs })
  }
}

/** The write of a group, by which a later invalidation of this client finds the group. */
class GroupWrite extends SetMutation {
  entry: StoredEntry | undefined

  override entriesOf(): StoredEntry[] {
    return this.entry === undefined ? [] : [this.entry]
  }
}

/**
 * Ends an update that has found no entry and stores none. The write's condition always fails, which ends the lease of a
 * running load (R49). It resolves to false if the key has an entry by now, because that may be the result of the load.
 */
class AbsenceCheck extends GroupWrite {
  readonly #turn: number

  constructor(turn: number, options: WriteOptions | undefined, defaults: WriteDefaults) {
    super(Opcode.fill, options, defaults)
    this.#turn = turn
    this.value = new Uint8Array(0)
    this.setCondition(FAILING_CONDITION)
  }

  override encode(...parts: Parameters<Mutation['encode']>): void {
    writeUpdate(parts[0], this.#turn, 0)
    super.encode(...parts)
  }

  override readResult(...[status, r, , region, key]: Parameters<Mutation['readResult']>): boolean {
    expectStatus(status, Status.conditionFailed)
    const hasEntry = r.bytes[r.at] !== 0
    readFailedCondition(r, undefined, region, key)
    return !hasEntry
  }
}

/** Stores or deletes the entry if it is still the original. It resolves to false if it is not. */
class UpdateMutation extends GroupWrite {
  readonly #original: Original | undefined
  readonly #turn: number
  #keeps = 0

  constructor(draft: Draft, turn: number, options: WriteOptions | undefined, defaults: WriteDefaults) {
    super(draft.value === undefined ? Opcode.delete : Opcode.fill, options, defaults)
    this.#original = draft.original
    this.#turn = turn
    if (draft.value === undefined) return
    const kept = draft.continuesOriginal ? draft.original : undefined
    const { ttlMs, graceMs, tags, roles = [] } = draft.settings
    if (kept !== undefined)
      this.#keeps =
        (ttlMs === undefined ? Keeps.expiry : 0) |
        (graceMs === undefined ? Keeps.grace : 0) |
        (tags === undefined ? Keeps.stamp : 0)
    // The request states the kept times too, but the node takes the exact ones from its entry.
    const remainingMs = kept?.ttlRemaining === undefined ? 0 : Math.max(1, Math.round(kept.ttlRemaining))
    this.setTtl(ttlMs ?? (kept === undefined ? defaults.ttlMs : remainingMs))
    this.graceMs = graceMs ?? kept?.graceMs ?? 0
    this.tags = encodeTags(tags ?? kept?.tags ?? [], [...new Set(roles)].map(roleTag))
    if (this.tags !== undefined) this.flags |= Flag.tags
  }

  /** The write always has a condition, although only `encode` sets it. */
  override get isDroppable(): boolean {
    return false
  }

  override encode(...parts: Parameters<Mutation['encode']>): void {
    const [w] = parts
    const original = this.#original
    writeUpdate(w, this.#turn, this.#keeps)
    // The condition names the value's version, because a change of the expiry does no harm if the node keeps the expiry.
    this.setCondition(original === undefined ? 'absent' : { valueVersion: original.valueVersion })
    super.encode(...parts)
  }

  override readResult(...parts: Parameters<Mutation['readResult']>): WriteOutcome | CacheError {
    const [status, r, services, region, key] = parts
    if (status === Status.conditionFailed) {
      readFailedCondition(r, undefined, region, key)
      return false
    }
    expectStatus(status, Status.ok, Status.absent)
    return this.opcode === Opcode.delete || readVersion(r, services.router.topology.clusterId)
  }
}
