/**
 * Runs the Paxos acceptors and proposers on a network that loses, duplicates and reorders messages. Voters crash and
 * restart with the state on their disks. In every run, at most one value may be decided for a slot.
 */

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { Acceptor, type AcceptorState } from '../../../src/consensus/acceptor.ts'
import { Proposer, type ProposerStep } from '../../../src/consensus/proposer.ts'
import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import type { Vote } from '../../../src/wire/peers/control-frames.ts'
import { sized } from '../../support/runner/test-size.ts'

const SLOT = 8

type Message =
  | { readonly to: 'voter'; readonly at: number; readonly from: number; readonly step: ProposerStep }
  | { readonly to: 'proposer'; readonly at: number; readonly life: number; readonly vote: Vote }

interface Voter {
  acceptor: Acceptor
  /** The acceptor state that has been synced to the disk. */
  disk: AcceptorState | undefined
  /** The disk writes that are not synced yet. Once a write is synced, its `synced` callback sends the voter's reply. */
  writing: { state: AcceptorState; synced: () => void }[]
}

interface ProposerProcess {
  proposer: Proposer
  life: number
}

/** One random run of Paxos. `decided` collects the values that any proposer has decided. */
class Run {
  readonly decided: string[] = []
  readonly #random: SeededRandom
  readonly #voters: Voter[] = []
  readonly #desks: ProposerProcess[] = []
  readonly #names: string[]
  #messages: Message[] = []

  constructor(seed: number, voters: number, proposers: number) {
    this.#random = new SeededRandom(seed)
    this.#names = Array.from({ length: voters }, (_, i) => `v${i}`)
    for (const name of this.#names)
      this.#voters.push({ acceptor: new Acceptor(name, SLOT - 1), disk: undefined, writing: [] })
    for (let i = 0; i < proposers; i++) this.#desks.push({ proposer: this.#propose(i, 0), life: 0 })
  }

  go(steps: number): void {
    for (let i = 0; i < this.#desks.length; i++) this.#perform(i, this.#proposerProcess(i).proposer.current())
    for (let i = 0; i < steps; i++) this.#step()
  }

  /** Continues the run without faults and with one proposer at a time, which must lead to a decision. */
  runWithoutFaults(): void {
    for (let round = 0; round < 50; round++) {
      for (const [i, desk] of this.#desks.entries()) {
        for (let attempt = 0; attempt < 3; attempt++) {
          this.#perform(i, desk.proposer.retry())
          this.#deliverAll()
        }
      }
    }
  }

  #deliverAll(): void {
    for (let i = 0; i < 10_000; i++) {
      for (const voter of this.#voters) while (voter.writing.length > 0) this.#sync(voter)
      const message = this.#messages.shift()
      if (message === undefined) return
      this.#deliver(message)
    }
  }

  #step(): void {
    const random = this.#random
    const roll = uniform(random)
    if (roll < 0.6 && this.#messages.length > 0) {
      const at = integerBetween(random, 0, this.#messages.length - 1)
      const message = this.#messages[at] as Message
      // One message in ten is delivered twice, and one in ten is lost.
      const fate = uniform(random)
      if (fate > 0.1) this.#messages.splice(at, 1)
      if (fate < 0.9) this.#deliver(message)
    } else if (roll < 0.85) {
      const voter = this.#voters[integerBetween(random, 0, this.#voters.length - 1)] as Voter
      if (voter.writing.length > 0) this.#sync(voter)
    } else if (roll < 0.9) {
      this.#crashVoter(integerBetween(random, 0, this.#voters.length - 1))
    } else if (roll < 0.97) {
      const i = integerBetween(random, 0, this.#desks.length - 1)
      this.#perform(i, this.#proposerProcess(i).proposer.retry())
    } else {
      // Restarts a proposer, which gets a new name and begins at round 1 again.
      const i = integerBetween(random, 0, this.#desks.length - 1)
      const desk = this.#proposerProcess(i)
      desk.life++
      desk.proposer = this.#propose(i, desk.life)
      this.#perform(i, desk.proposer.current())
    }
  }

  #sync(voter: Voter): void {
    const write = voter.writing.shift()
    if (write === undefined) return
    voter.disk = write.state
    write.synced()
  }

  #crashVoter(i: number): void {
    const voter = this.#voters[i] as Voter
    // Some pending writes may have reached the disk before the crash, although their replies were never sent.
    const kept = integerBetween(this.#random, 0, voter.writing.length)
    if (kept > 0) voter.disk = voter.writing[kept - 1]?.state
    voter.writing = []
    voter.acceptor = new Acceptor(this.#names[i] as string, SLOT - 1, voter.disk)
  }

  #deliver(message: Message): void {
    if (message.to === 'proposer') {
      const desk = this.#proposerProcess(message.at)
      if (desk.life === message.life) this.#perform(message.at, desk.proposer.vote(message.vote))
      return
    }
    const voter = this.#voters[message.at] as Voter
    const { step, from } = message
    if (step.kind !== 'prepare' && step.kind !== 'accept') return
    const answer =
      step.kind === 'prepare'
        ? voter.acceptor.prepare(step.slot, step.ballot)
        : voter.acceptor.accept(step.slot, step.ballot, step.value)
    const { life } = this.#proposerProcess(from)
    const reply = (): void => {
      this.#messages.push({ to: 'proposer', at: from, life, vote: answer.vote })
    }
    if (answer.persist || voter.writing.length > 0)
      voter.writing.push({ state: voter.acceptor.state, synced: reply })
    else reply()
  }

  #perform(from: number, step: ProposerStep | undefined): void {
    if (step === undefined) return
    if (step.kind === 'decided') {
      this.decided.push(new TextDecoder().decode(step.value))
      return
    }
    for (let at = 0; at < this.#voters.length; at++) this.#messages.push({ to: 'voter', at, from, step })
  }

  #propose(i: number, life: number): Proposer {
    const value = new TextEncoder().encode(`value ${i}.${life}`)
    return new Proposer(`p${i}/${life}`, SLOT, this.#names, value, 1)
  }

  #proposerProcess(i: number): ProposerProcess {
    return this.#desks[i] as ProposerProcess
  }
}

describe('single-decree Paxos', () => {
  it('decides at most one value per slot despite crashes and lost, duplicated or reordered messages', async () => {
    let decisions = 0
    await fc.assert(
      fc.property(
        fc.integer({ min: 0, max: 2 ** 31 }),
        fc.integer({ min: 1, max: 5 }),
        fc.integer({ min: 1, max: 4 }),
        (seed, voters, proposers) => {
          const run = new Run(seed, voters, proposers)
          run.go(400)
          run.runWithoutFaults()
          decisions += run.decided.length
          expect(new Set(run.decided).size).toBeLessThanOrEqual(1)
        },
      ),
      { numRuns: sized(150, 1500) },
    )
    expect(decisions).toBeGreaterThan(sized(100, 1000))
  })

  it('decides a value once faults stop', async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 0, max: 2 ** 31 }), fc.integer({ min: 1, max: 5 }), (seed, voters) => {
        const run = new Run(seed, voters, 3)
        run.go(200)
        run.runWithoutFaults()
        expect(new Set(run.decided).size).toBe(1)
      }),
      { numRuns: sized(50, 300) },
    )
  })
})
