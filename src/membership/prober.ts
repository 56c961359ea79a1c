/**
 * Runs the probe rounds of SWIM, one after the other. Each round pings one member. If no ack arrives within the
 * timeout, other nodes (helpers) are asked to ping the member. If there is still no ack at the end of the interval, the
 * member has failed the round. Members are probed round-robin, in an order that is reshuffled for each cycle, so that
 * each member is probed within 2n − 1 rounds.
 *
 * A helper that gets no ack answers with a nack. If even the nacks do not arrive, this node itself may be at fault, so
 * each missing nack worsens this node's health score (Lifeguard).
 *
 * A round is discarded if this process stalls for longer than a threshold. The threshold doubles with each such stall,
 * and falls again after quick rounds. Otherwise a process whose timers are always late would discard every round, and
 * never detect a dead member.
 */

import { type Random, shuffled } from '../kernel/random.ts'
import { GrowingLimit } from '../kernel/timing/growing-limit.ts'
import type { Awareness } from './awareness.ts'
import type { Member } from './member-table.ts'
import type { MembershipOptions } from './options.ts'

export interface ProberPorts {
  /** Members that can be probed now. */
  candidates(): Member[]
  /** Pings the target. Returns false if there is no stream to the target. */
  ping(target: Member, sequence: number): boolean
  /** Asks other nodes to ping the target. @returns the nodes asked */
  ask(target: Member, sequence: number): readonly string[]
  failed(target: Member): void
  /** Returns the pause before the next probe round, given the maximum pause `longestMs`. */
  pauseMs(longestMs: number): number
}

type Round =
  | { readonly step: 'idle'; readonly nextMs: number }
  | {
      readonly step: 'direct' | 'indirect'
      readonly target: Member
      readonly sequence: number
      readonly startedMs: number
      readonly pinged: boolean
      readonly helpers: ReadonlySet<string>
      readonly nacks: Set<string>
    }

/**
 * A probe round is discarded if the event loop stalls for longer than an adaptive threshold. This is the maximum of
 * that threshold.
 */
const STALL_MS_MAX = 8000

export class Prober {
  readonly #options: MembershipOptions
  readonly #awareness: Awareness
  readonly #random: Random
  readonly #ports: ProberPorts
  readonly #sequence: () => number
  /** The current threshold above which an event-loop stall voids a probe round. */
  readonly #stall: GrowingLimit
  #round: Round
  #probeOrder: Member[] = []

  constructor(
    options: MembershipOptions,
    awareness: Awareness,
    random: Random,
    sequence: () => number,
    ports: ProberPorts,
    nowMs: number,
  ) {
    this.#options = options
    this.#awareness = awareness
    this.#random = random
    this.#sequence = sequence
    this.#ports = ports
    const firstMs = options.probeTimeoutMs
    this.#stall = new GrowingLimit({ firstMs, maxMs: Math.max(firstMs, STALL_MS_MAX) })
    this.#round = { step: 'idle', nextMs: nowMs + options.probeIntervalMs }
  }

  get dueMs(): number {
    const round = this.#round
    if (round.step === 'idle') return round.nextMs
    return round.step === 'direct'
      ? round.startedMs + this.#options.probeTimeoutMs
      : this.#endMs(round.startedMs)
  }

  tick(nowMs: number): void {
    // Advance the probe round while a step is due. At most three steps can be due at once: ending a round, beginning
    // the next round, and handling a target that has no stream.
    for (let steps = 0; steps < 3 && nowMs >= this.dueMs; steps++) {
      const round = this.#round
      if (round.step === 'idle') this.#begin(nowMs)
      else if (!isProbed(round.target)) this.#round = { step: 'idle', nextMs: nowMs }
      else if (round.step === 'direct') {
        if (!round.pinged) this.#ports.ping(round.target, round.sequence)
        const helpers = new Set(this.#ports.ask(round.target, round.sequence))
        this.#round = { ...round, step: 'indirect', helpers }
      } else {
        this.#round = { step: 'idle', nextMs: nowMs }
        this.#awareness.change(round.helpers.size > 0 ? round.helpers.size - round.nacks.size : 1)
        this.#stall.succeeded(nowMs - round.startedMs)
        this.#ports.failed(round.target)
      }
    }
  }

  /**
   * Ends the current round successfully if the ack belongs to it.
   * @param from the target itself, or a helper that forwards the target's ack
   */
  ack(sequence: number, from: string, nowMs: number): void {
    const round = this.#round
    if (round.step === 'idle' || round.sequence !== sequence) return
    if (from !== round.target.nodeId && !round.helpers.has(from)) return
    this.#awareness.change(-1)
    this.#stall.succeeded(nowMs - round.startedMs)
    this.#round = { step: 'idle', nextMs: this.#nextMs(round.startedMs, nowMs) }
  }

  nack(sequence: number, from: string): void {
    const round = this.#round
    if (round.step !== 'idle' && round.sequence === sequence && round.helpers.has(from)) round.nacks.add(from)
  }

  /**
   * Handles a stall in which this process could not receive messages for `lagMs`. Returns whether a running probe round
   * was voided.
   */
  stalled(lagMs: number, nowMs: number): boolean {
    if (lagMs <= this.#stall.ms) return false
    this.#stall.timedOut()
    const wasProbing = this.#round.step !== 'idle'
    this.#round = { step: 'idle', nextMs: nowMs + this.#options.probeIntervalMs }
    return wasProbing
  }

  #begin(nowMs: number): void {
    const target = this.#next()
    if (target === undefined) {
      this.#round = { step: 'idle', nextMs: nowMs + this.#options.probeIntervalMs }
      return
    }
    const sequence = this.#sequence()
    // If there is no stream to the target, no ping is sent. Wait for the normal timeout anyway, because a stream may be
    // about to open.
    const pinged = this.#ports.ping(target, sequence)
    this.#round = {
      step: 'direct',
      target,
      sequence,
      startedMs: nowMs,
      pinged,
      helpers: new Set(),
      nacks: new Set(),
    }
  }

  #next(): Member | undefined {
    for (let refills = 0; refills < 2; refills++) {
      for (let target = this.#probeOrder.pop(); target !== undefined; target = this.#probeOrder.pop())
        if (isProbed(target)) return target
      this.#probeOrder = shuffled(this.#ports.candidates().filter(isProbed), this.#random)
    }
    return undefined
  }

  #nextMs(startedMs: number, nowMs: number): number {
    const endMs = Math.max(nowMs, this.#endMs(startedMs))
    const longestMs = endMs - nowMs
    return endMs - (longestMs - this.#ports.pauseMs(longestMs))
  }

  #endMs(startedMs: number): number {
    return startedMs + this.#awareness.stretch(this.#options.probeIntervalMs)
  }
}

function isProbed({ state }: Member): boolean {
  return state.status === 'alive' || state.status === 'suspect'
}
