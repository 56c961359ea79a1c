import { expect, it } from 'vitest'
import { VoterRounds } from '../../../src/control/voter-rounds.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { voterNames } from '../../../src/topology/voters.ts'
import { makeTopology } from '../../support/clusters/topologies.ts'

/** Sets up `VoterRounds` for n0, which is one of three voters. The test answers for the other voters. */
function setUp() {
  const time = new VirtualTime()
  const nodes = makeTopology({ nodes: 3 })
  const voters = nodes.nodes.map(({ nodeId, diskId, address }) => ({ nodeId, diskId, address }))
  const topology: Topology = { ...nodes, voters }
  const names = voterNames(topology)
  const sent: number[] = []
  const rounds = new VoterRounds({
    clock: time,
    scheduler: time,
    topologyLog: { topology },
    consensus: () => ({ canPersistVotes: true, voter: names[0] ?? '', highestAccepted: topology.epoch }),
    isMember: () => true,
    send: (message) => {
      if (message.kind === 'contact') sent.push(message.round)
    },
  })
  const { epoch } = topology
  return {
    time,
    rounds,
    /** The round numbers of the queries that were sent to the voters. */
    sent,
    tick: () => rounds.tick(topology, time.monotonicMs()),
    answer: (round: number) =>
      rounds.recordAnswer({ round, voter: names[1] ?? '', epoch: epoch, accepted: epoch }),
  }
}

it('a node contacts the voters every 500 ms, and at once when a voter may have come back', async () => {
  const { time, rounds, sent, tick, answer } = setUp()
  tick()
  await time.advance(499)
  tick()
  expect([sent, rounds.dueMs]).toEqual([[1], 500])
  await time.advance(1)
  tick()
  rounds.makeDue()
  tick()
  expect(sent).toEqual([1, 2, 3])
  expect(rounds.isOverdue(500)).toBe(true)
  answer(3)
  expect([rounds.contactMs, rounds.isOverdue(1500), rounds.isOverdue(1501)]).toEqual([500, false, true])
})

it('VoterRounds queries the voters once for all requests of an event-loop turn, one round at a time', async () => {
  const { time, rounds, sent, answer } = setUp()
  const answered: number[] = []
  const request = () => rounds.request((round) => answered.push(round))
  expect([request(), request()]).toEqual([1, 1])
  expect(sent).toEqual([])
  await time.advance(1)
  expect(sent).toEqual([1])
  expect(request()).toBe(2)
  await time.advance(1)
  expect(sent).toEqual([1])
  answer(1)
  expect([answered, sent]).toEqual([[1], [1, 2]])
  rounds.close()
  request()
  answer(2)
  expect([answered, sent]).toEqual([
    [1, 2],
    [1, 2],
  ])
})
