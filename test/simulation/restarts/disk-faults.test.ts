/**
 * Tests consensus on the topology when the voters' databases fail as LevelDB does. No Paxos promise may be forgotten,
 * and voters must vote again without a restart. Each test also shows what goes wrong if a database is not reopened
 * after a failure.
 */

import { describe, expect, it } from 'vitest'
import { Acceptor } from '../../../src/consensus/acceptor.ts'
import { ConsensusStore } from '../../../src/consensus/consensus-store.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import type { DurableStore } from '../../../src/kernel/storage/durable-store.ts'
import { SimulatedDisk } from '../../../src/testing/simulated-disk.ts'
import { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import { simulatedStore } from '../../../src/testing/simulated-store.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { isFull } from '../../support/runner/test-size.ts'
import { PLAIN } from '../harness/scenario.ts'
import { simulate } from '../harness/simulation.ts'

type OpenStore = (disk: SimulatedDisk) => DurableStore

const storeWithoutReopening: OpenStore = (disk) => disk.open()
const SEEDS_MAX = 30

/**
 * Makes a voter promise a ballot after a failed disk write, and restarts the voter. Returns its answer to a proposal
 * with a lower ballot.
 */
async function voteAfterRestart(open: OpenStore): Promise<string> {
  const time = new VirtualTime()
  const host = new SimulatedHost('a', time)
  const disk = new SimulatedDisk(host, new SeededRandom(1))
  const voter = async (): Promise<{ acceptor: Acceptor; save(): Promise<void> }> => {
    const store = await time.until(ConsensusStore.open(open(disk), new SeededRandom(1)))
    const acceptor = new Acceptor('v', 0, store.kept.acceptor)
    return { acceptor, save: () => time.until(store.saveSlot(acceptor.state)) }
  }
  const { acceptor, save } = await voter()
  acceptor.prepare(1, { round: 1, proposer: 'p' })
  await save()
  disk.failWrite()
  acceptor.prepare(1, { round: 2, proposer: 'p' })
  await expect(save()).rejects.toThrow()
  for (let round = 3; round <= 500; round++) acceptor.prepare(1, { round, proposer: 'p' })
  // Write several more times, because the first few writes after a hole in the database's log may still be recovered.
  for (let writes = 0; writes < 5; writes++) await save()
  acceptor.prepare(1, { round: 501, proposer: 'q' })
  await save()
  disk.crash()
  host.crash()
  const next = await voter()
  return next.acceptor.accept(1, { round: 500, proposer: 'p' }, new Uint8Array(1)).vote.kind
}

/** Returns whether a cluster records the death of a node after a disk sync has failed on each of the other nodes. */
async function decidesAfterFailedSyncs(openStore: OpenStore): Promise<boolean> {
  const cluster = await createTestCluster({ nodes: 3, seed: 3, openStore })
  const [first, second, third] = cluster.nodes
  if (first === undefined || second === undefined || third === undefined) throw new Error('three nodes')
  first.disk.failSync()
  second.disk.failSync()
  cluster.killNode(third)
  await cluster.time.advance(20_000)
  const states = first.core?.control.topology?.nodes.filter(({ nodeId }) => nodeId === third.nodeId)
  cluster.close()
  return states?.every(({ state }) => state !== 'active') ?? false
}

describe('a voter whose disk failed', () => {
  it('remembers across a restart the promises that it made after the failure', async () => {
    expect(await voteAfterRestart(simulatedStore)).toBe('refused')
    expect(await voteAfterRestart(storeWithoutReopening)).toBe('accepted')
  })

  it('votes again without a restart', async () => {
    expect(await decidesAfterFailedSyncs(simulatedStore)).toBe(true)
    expect(await decidesAfterFailedSyncs(storeWithoutReopening)).toBe(false)
  })
})

it.runIf(isFull)(
  'a simulation detects lost writes if failed databases are not reopened, and passes if they are',
  async () => {
    // Inject faults frequently, because a failed write does harm only if its node restarts afterwards.
    const scenario = { ...PLAIN, faultEveryMs: 120 }
    for (let seed = 1; seed <= SEEDS_MAX; seed++) {
      const { violations } = await simulate(seed, { scenario, trustsDisks: true })
      if (!violations.some((line) => line.includes('which was synced'))) continue
      expect((await simulate(seed, { scenario })).violations).toEqual([])
      return
    }
    expect.fail(`${SEEDS_MAX} seeds noticed nothing`)
  },
)
