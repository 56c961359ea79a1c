import { describe, expect, it } from 'vitest'
import { VoterContact } from '../../../src/consensus/voter-contact.ts'
import type { Contacted } from '../../../src/wire/peers/control-frames.ts'

const VOTERS = ['a', 'b', 'c']

function hear(contact: VoterContact, answer: Contacted, epoch: number, voters: string[]): void {
  contact.heard(answer)
  contact.review(epoch, voters)
}

describe("a node's contact with the consensus voters", () => {
  it('the time of last contact is the start of the query round that a majority answered', () => {
    const contact = new VoterContact()
    expect(contact.contactMs).toBe(Number.NEGATIVE_INFINITY)
    const round = contact.begin(100)
    hear(contact, { round, voter: 'a', epoch: 5, accepted: 5 }, 5, VOTERS)
    expect(contact.contactMs).toBe(Number.NEGATIVE_INFINITY)
    // Neither a second answer from the same voter nor an answer from a non-voter makes a majority.
    hear(contact, { round, voter: 'a', epoch: 5, accepted: 5 }, 5, VOTERS)
    hear(contact, { round, voter: 'x', epoch: 5, accepted: 5 }, 5, VOTERS)
    expect(contact.contactMs).toBe(Number.NEGATIVE_INFINITY)
    hear(contact, { round, voter: 'c', epoch: 5, accepted: 5 }, 5, VOTERS)
    expect(contact.contactMs).toBe(100)
  })

  it('an answer does not count if the voter has accepted a later epoch than the node knows', () => {
    const contact = new VoterContact()
    const round = contact.begin(100)
    hear(contact, { round, voter: 'a', epoch: 5, accepted: 5 }, 5, VOTERS)
    hear(contact, { round, voter: 'b', epoch: 5, accepted: 6 }, 5, VOTERS)
    expect(contact.contactMs).toBe(Number.NEGATIVE_INFINITY)
  })

  it('is still confirmed while new epochs are committed continuously', () => {
    const contact = new VoterContact()
    for (let epoch = 5; epoch < 20; epoch++) {
      const round = contact.begin(100 * epoch)
      for (const voter of VOTERS) hear(contact, { round, voter, epoch, accepted: epoch + 1 }, epoch, VOTERS)
      expect(contact.contactMs).toBe(epoch === 5 ? Number.NEGATIVE_INFINITY : 100 * (epoch - 1))
    }
  })

  it('a query round needs a majority of the new voters if the voter set changes during the round', () => {
    const contact = new VoterContact()
    const round = contact.begin(100)
    for (const voter of ['a', 'b']) hear(contact, { round, voter, epoch: 5, accepted: 6 }, 5, VOTERS)
    contact.review(6, ['b', 'c', 'd'])
    expect(contact.contactMs).toBe(Number.NEGATIVE_INFINITY)
    hear(contact, { round, voter: 'c', epoch: 6, accepted: 6 }, 6, ['b', 'c', 'd'])
    expect(contact.contactMs).toBe(100)
  })

  it('late answers to an earlier query round do not move the time of last contact back', () => {
    const contact = new VoterContact()
    const early = contact.begin(100)
    const late = contact.begin(200)
    for (const voter of VOTERS) hear(contact, { round: late, voter, epoch: 5, accepted: 5 }, 5, VOTERS)
    for (const voter of VOTERS) hear(contact, { round: early, voter, epoch: 5, accepted: 5 }, 5, VOTERS)
    expect(contact.contactMs).toBe(200)
  })

  it('a request to confirm contact needs a query round that begins after the request', () => {
    const contact = new VoterContact()
    const answer = (round: number): void => {
      for (const voter of VOTERS) hear(contact, { round, voter, epoch: 5, accepted: 5 }, 5, VOTERS)
    }
    const early = contact.begin(100)
    expect(contact.isDue).toBe(false)
    const first = contact.request()
    expect(contact.request()).toBe(first)
    answer(early)
    expect(contact.answered).toBeLessThan(first)
    expect(contact.isDue).toBe(true)
    expect(contact.begin(200)).toBe(first)
    const second = contact.request()
    expect(second).toBeGreaterThan(first)
    expect(contact.isDue).toBe(false)
    answer(first)
    expect(contact.answered).toBe(first)
    expect(contact.isDue).toBe(true)
  })

  it('is confirmed when the voters answer a later poll, even if the requested poll got no answers', () => {
    const contact = new VoterContact()
    const requested = contact.request()
    contact.begin(100)
    const next = contact.begin(600)
    for (const voter of VOTERS) hear(contact, { round: next, voter, epoch: 5, accepted: 5 }, 5, VOTERS)
    expect(contact.answered).toBeGreaterThanOrEqual(requested)
  })
})
