/** Tests the SWIM membership state machine by feeding it single events. */

import { beforeEach, describe, expect, it } from 'vitest'
import { SeededRandom } from '../../../src/kernel/random.ts'
import type { MembershipEffect, MembershipEvent } from '../../../src/membership/events.ts'
import { Membership } from '../../../src/membership/membership.ts'
import { resolveMembershipOptions } from '../../../src/membership/options.ts'
import type { GossipMessage, GossipUpdate, MemberRecord } from '../../../src/wire/peers/gossip-frames.ts'

const NO_TOPOLOGY = { epoch: 0, hash: 0 }

/** Formats `number` as an incarnation id. */
const incarnationId = (number: number): string => number.toString(16).padStart(16, '0')

function record(nodeId: string, change: Partial<MemberRecord> = {}): MemberRecord {
  return {
    nodeId,
    incarnation: incarnationId(1),
    address: `${nodeId}:1`,
    counter: 1,
    status: 'alive',
    proven: false,
    ...change,
  }
}

describe('membership', () => {
  let core: Membership
  let nowMs: number
  let effects: MembershipEffect[]

  beforeEach(() => {
    nowMs = 0
    effects = []
    const self = { nodeId: 'me', incarnation: incarnationId(9), address: 'me:1' }
    core = new Membership(self, resolveMembershipOptions(), new SeededRandom(1), 0)
    for (const peer of ['a', 'b', 'c']) {
      up(peer)
      hear(peer, { type: 'pull', members: [record(peer)] })
    }
    effects = []
  })

  function handle(event: MembershipEvent): void {
    effects.push(...core.handle(event, nowMs))
  }

  function up(nodeId: string, incarnation: string = incarnationId(1), dialledMs: number = nowMs): void {
    handle({ type: 'stream-up', nodeId, incarnation, dialledMs })
  }

  function down(nodeId: string, failure: 'reset' | 'timeout' | undefined = 'reset'): void {
    handle({ type: 'stream-down', nodeId, incarnation: incarnationId(1), failure })
  }

  function hear(nodeId: string, message: GossipMessage, incarnation: string = incarnationId(1)): void {
    handle({ type: 'message', nodeId, incarnation, topology: NO_TOPOLOGY, message })
  }

  function tell(from: string, ...updates: GossipUpdate[]): void {
    hear(from, { type: 'updates', updates })
  }

  function refusedAt(by: string, nodeId: string, counter = 1): GossipUpdate {
    return { kind: 'refused', nodeId, incarnation: incarnationId(1), counter, by }
  }

  function memberUpdate(by: string, of: MemberRecord): GossipUpdate {
    return { kind: 'member', record: of, by }
  }

  function wait(ms: number): void {
    const untilMs = nowMs + ms
    while (core.dueMs <= untilMs) {
      nowMs = Math.max(nowMs, core.dueMs)
      handle({ type: 'tick', lagMs: 0 })
    }
    nowMs = untilMs
  }

  function state(nodeId: string, incarnation: string = incarnationId(1)): string {
    const member = core.members().find((one) => one.nodeId === nodeId && one.incarnation === incarnation)
    return member === undefined ? 'unknown' : `${member.proven ? 'proven ' : ''}${member.verdict}`
  }

  const sentTo = (nodeId: string): GossipMessage[] =>
    effects.flatMap((effect) => (effect.type === 'send' && effect.to === nodeId ? [effect.message] : []))

  it('considers a member proven dead only after the member has refused connections from two nodes', () => {
    down('a')
    handle({ type: 'refused', nodeId: 'a' })
    expect(state('a')).toBe('suspect')
    handle({ type: 'refused', nodeId: 'a' })
    expect(state('a')).toBe('suspect')
    tell('b', refusedAt('b', 'a'))
    expect(state('a')).toBe('proven dead')
  })

  it.each(['suspect', 'dead'] as const)(
    'announces again that the local node is alive if a peer still considers it %s',
    (status) => {
      const me = record('me', { incarnation: incarnationId(9) })
      const accusation = memberUpdate('a', { ...me, status })
      const refutation = memberUpdate('me', { ...me, counter: 2 })
      tell('a', accusation)
      // Pings from node b drain the gossip queue, so that the refutation is no longer queued.
      for (let sequence = 0; core.news.size > 0; sequence++)
        hear('b', { type: 'ping', sequence, updates: [] })
      effects = []
      hear('a', { type: 'ping', sequence: 1, updates: [accusation] })
      expect(effects).toMatchObject([
        { type: 'reply', to: 'a', message: { type: 'ack', updates: [refutation] } },
      ])
      expect(core.counters.selfRefuted).toBe(1)
    },
  )

  it('tells its peers at once when a member refuses a connection', () => {
    down('a')
    wait(300)
    effects = []
    handle({ type: 'refused', nodeId: 'a' })
    wait(10)
    expect(sentTo('b')).toContainEqual({
      type: 'updates',
      updates: expect.arrayContaining([refusedAt('me', 'a')]),
    })
  })

  it.each([
    ['timed out', () => down('a', 'timeout')],
    ['is still open', () => {}],
  ])('ignores a refused connection when its stream to the member %s', (_what, before) => {
    before()
    handle({ type: 'refused', nodeId: 'a' })
    expect(state('a')).toBe('alive')
  })

  it("accepts proof of a member's death only after the local stream to that member has broken", () => {
    tell('b', refusedAt('b', 'a'))
    effects = []
    tell('c', refusedAt('c', 'a'))
    expect(state('a')).toBe('suspect')
    expect(sentTo('a')).toMatchObject([{ type: 'ping' }])
    tell('b', memberUpdate('b', record('a', { status: 'dead', proven: true })))
    expect(state('a')).toBe('suspect')
    down('a')
    expect(state('a')).toBe('proven dead')
  })

  it('ignores a report of a refused connection if the report is refuted, outdated or about its own sender', () => {
    down('a')
    handle({ type: 'refused', nodeId: 'a' })
    tell('c', memberUpdate('a', record('a', { counter: 2 })))
    expect(state('a')).toBe('alive')
    tell('b', refusedAt('b', 'a', 1))
    expect(state('a')).toBe('alive')
    tell('b', refusedAt('b', 'a', 2), refusedAt('a', 'a', 2), refusedAt('stranger', 'a', 2))
    expect(state('a')).toBe('suspect')
    tell('c', memberUpdate('a', record('a', { counter: 3 })), refusedAt('c', 'a', 3))
    nowMs += 10_001
    handle({ type: 'refused', nodeId: 'a' })
    expect(state('a')).toBe('suspect')
  })

  it("declares a node's earlier incarnations dead when a new incarnation accepts a connection", () => {
    tell('b', memberUpdate('b', record('a', { incarnation: incarnationId(2) })))
    nowMs += 10
    const dialledMs = nowMs
    nowMs += 10
    // This incarnation must not be declared dead. It becomes known only after the connection attempt began, so it may
    // be newer than the incarnation that answers.
    tell('b', memberUpdate('b', record('a', { incarnation: incarnationId(3) })))
    down('a')
    up('a', incarnationId(4), dialledMs)
    expect([1, 2, 3].map((number) => state('a', incarnationId(number)))).toEqual([
      'proven dead',
      'proven dead',
      'alive',
    ])
  })

  it('declares a member dead after the suspicion timeout, and alive again once the member refutes its death', () => {
    tell(
      'b',
      memberUpdate('b', record('a', { status: 'suspect' })),
      memberUpdate('c', record('a', { status: 'suspect' })),
    )
    // With four members and two accusers, the suspicion timeout is 4,000 − 2,000 · ln 2 / ln 3, or about 2,738 ms.
    for (const [atMs, expected] of [
      [2730, 'suspect'],
      [2740, 'dead'],
    ] as const) {
      nowMs = atMs
      handle({ type: 'tick', lagMs: 0 })
      expect(state('a')).toBe(expected)
    }
    tell('b', memberUpdate('a', record('a', { counter: 2 })))
    expect(state('a')).toBe('alive')
    expect(core.counters).toMatchObject({ deathsRefuted: 1 })
  })

  it('only suspects a member that another node lists as dead, unless the death is proven', () => {
    hear('b', { type: 'push', members: [record('b'), record('a', { status: 'dead' })] })
    expect(state('a')).toBe('suspect')
    tell('b', memberUpdate('b', record('a', { status: 'dead' })))
    expect(state('a')).toBe('dead')
    down('c')
    hear('b', { type: 'push', members: [record('c', { status: 'dead', proven: true })] })
    expect(state('c')).toBe('proven dead')
  })

  it('refutes a suspicion of the local node by announcing a higher counter', () => {
    tell(
      'b',
      memberUpdate('b', record('me', { incarnation: incarnationId(9), status: 'suspect', counter: 4 })),
    )
    expect(core.members()[0]).toMatchObject({ verdict: 'alive', counter: 5 })
    tell('b', memberUpdate('b', record('me', { incarnation: incarnationId(9), status: 'dead', counter: 4 })))
    expect(core.members()[0]).toMatchObject({ counter: 5 })
    wait(10)
    const own = record('me', { incarnation: incarnationId(9), counter: 5 })
    expect(sentTo('b').concat(sentTo('a'), sentTo('c'))).toContainEqual({
      type: 'updates',
      updates: expect.arrayContaining([memberUpdate('me', own)]),
    })
  })

  it('emits `declared-dead` only if gossip proves the current incarnation of the local node dead', () => {
    tell(
      'b',
      memberUpdate('b', record('me', { incarnation: incarnationId(8), status: 'dead', proven: true })),
    )
    expect(effects.filter(({ type }) => type === 'declared-dead')).toHaveLength(0)
    const end = memberUpdate(
      'b',
      record('me', { incarnation: incarnationId(9), status: 'dead', proven: true }),
    )
    tell('b', end, end)
    expect(effects.filter(({ type }) => type === 'declared-dead')).toHaveLength(1)
  })

  it('answers a ping from a suspected member with an ack that includes the suspicion', () => {
    tell('b', memberUpdate('b', record('a', { status: 'suspect' })))
    effects = []
    hear('a', { type: 'ping', sequence: 5, updates: [] })
    expect(effects).toContainEqual({
      type: 'reply',
      to: 'a',
      topology: NO_TOPOLOGY,
      message: {
        type: 'ack',
        sequence: 5,
        lagMs: 0,
        updates: expect.arrayContaining([memberUpdate('me', record('a', { status: 'suspect' }))]),
      },
    })
  })

  it('pings on behalf of another node, and forwards the ack or sends a nack in time', () => {
    const ask = (sequence: number, nodeId: string): void =>
      hear('b', { type: 'ping-request', sequence, nodeId, incarnation: incarnationId(1), updates: [] })
    ask(70, 'a')
    const [ping] = sentTo('a')
    if (ping?.type !== 'ping') throw new Error('it did not ping')
    hear('a', { type: 'ack', sequence: ping.sequence, lagMs: 7, updates: [] })
    const replies = (): unknown[] =>
      effects.flatMap((effect) =>
        effect.type === 'reply'
          ? [[effect.message.type, 'sequence' in effect.message && effect.message.sequence]]
          : [],
      )
    expect(replies()).toEqual([['ack', 70]])
    ask(71, 'a')
    wait(199)
    expect(replies()).toHaveLength(1)
    wait(2)
    expect(replies()).toContainEqual(['nack', 71])
    ask(72, 'nobody')
    expect(replies()).toContainEqual(['nack', 72])
  })

  it('discards the probe round and extends suspicions when its own event loop has stalled', () => {
    wait(500)
    tell('b', memberUpdate('b', record('a', { status: 'suspect' })))
    nowMs += 3900
    handle({ type: 'late', lagMs: 3650 })
    handle({ type: 'tick', lagMs: 3650 })
    nowMs += 200
    handle({ type: 'tick', lagMs: 0 })
    expect(state('a')).toBe('suspect')
    expect(core.counters).toMatchObject({ roundsVoided: 1, suspicions: 0, deaths: 0 })
    expect(core.awareness).toBe(1)
  })

  it('considers the local node healthy if peers answer its indirect probe with nacks', () => {
    wait(750)
    const asked = ['a', 'b', 'c'].flatMap((peer) =>
      sentTo(peer).flatMap((message) => (message.type === 'ping-request' ? [{ peer, ...message }] : [])),
    )
    expect(asked).toHaveLength(2)
    for (const { peer, sequence } of asked) hear(peer, { type: 'nack', sequence, updates: [] })
    wait(250)
    expect(core.counters).toMatchObject({ probesFailed: 1, suspicions: 1 })
    expect(core.awareness).toBe(0)
  })

  it('considers the local node less healthy if no peer answers its indirect probe', () => {
    down('b', 'timeout')
    down('c', 'timeout')
    wait(5000)
    expect(core.awareness).toBeGreaterThan(2)
  })

  it('stops probing after it leaves, and reports when all peers have acknowledged its goodbye', () => {
    handle({ type: 'leave' })
    for (const peer of ['a', 'b', 'c']) {
      const ping = sentTo(peer).find((message) => message.type === 'ping')
      if (ping?.type !== 'ping') throw new Error(`${peer} was not told`)
      expect(ping.updates).toEqual([
        memberUpdate('me', record('me', { incarnation: incarnationId(9), status: 'left' })),
      ])
      expect(effects.some(({ type }) => type === 'goodbye-acknowledged')).toBe(false)
      hear(peer, { type: 'ack', sequence: ping.sequence, lagMs: 0, updates: [] })
    }
    expect(effects.some(({ type }) => type === 'goodbye-acknowledged')).toBe(true)
    wait(10_000)
    expect(core.counters.probes).toBe(0)
    expect(core.dueMs).toBeGreaterThan(nowMs)
  })

  describe('when the topology readmits a member that was declared dead', () => {
    const serving = (...nodeIds: string[]): void =>
      handle({ type: 'expect', members: nodeIds.map((nodeId) => record(nodeId)) })
    const aIsDead = memberUpdate('b', record('a', { status: 'dead' }))

    beforeEach(() => {
      serving('a', 'b', 'c')
      tell('b', aIsDead)
      expect(state('a')).toBe('dead')
      serving('b', 'c')
      expect(state('a')).toBe('dead')
      effects = []
      serving('a', 'b', 'c')
    })

    it('marks the member as "suspect", and tells the member so in an immediate ping', () => {
      expect(state('a')).toBe('suspect')
      const [ping] = sentTo('a')
      expect(ping?.type === 'ping' && ping.updates[0]).toEqual(
        memberUpdate('me', record('a', { status: 'suspect' })),
      )
    })

    it('only suspects the member when outdated gossip says that it is dead', () => {
      tell('b', aIsDead)
      expect(state('a')).toBe('suspect')
      tell('c', memberUpdate('a', record('a', { counter: 2 })))
      expect(state('a')).toBe('alive')
      tell('b', memberUpdate('b', record('a', { counter: 2, status: 'dead' })))
      expect(state('a')).toBe('dead')
    })

    it('declares the member dead again if it stays silent', () => {
      down('a', 'timeout')
      wait(1900)
      expect(state('a')).toBe('suspect')
      wait(2200)
      expect(state('a')).toBe('dead')
      // The member has now been declared dead a second time, so a second readmission must make it a suspect again.
      serving('b', 'c')
      serving('a', 'b', 'c')
      expect(state('a')).toBe('suspect')
    })

    it('an unrelated topology change does not revive the member after it is declared dead again', () => {
      wait(5000)
      expect(state('a')).toBe('dead')
      serving('a', 'b', 'c')
      expect(state('a')).toBe('dead')
    })

    it('keeps the member dead if its death is proven', () => {
      serving('b', 'c')
      down('a')
      tell('b', memberUpdate('b', record('a', { status: 'dead', proven: true })))
      serving('a', 'b', 'c')
      expect(state('a')).toBe('proven dead')
    })
  })
})
