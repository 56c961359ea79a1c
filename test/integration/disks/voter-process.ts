/**
 * A child process that runs only a Paxos voter with its data directory, so that a test can kill it while its disk
 * fails. For each round number that it receives, the voter accepts the round, saves its state, and replies whether the
 * state was saved.
 */

import { LevelStore } from '../../../src/adapters/level/level-store.ts'
import { systemRandom } from '../../../src/adapters/system/random.ts'
import { Acceptor } from '../../../src/consensus/acceptor.ts'
import { ConsensusStore } from '../../../src/consensus/consensus-store.ts'

/** The value is large enough that a few rounds fill a small disk. */
const VALUE_BYTES = 900

const store = await ConsensusStore.open(await LevelStore.open(process.argv[2] as string), systemRandom)
const acceptor = new Acceptor('v', 0, store.kept.acceptor)

process.on('message', async (round: number) => {
  const answer = acceptor.accept(1, { round, proposer: 'p' }, new Uint8Array(VALUE_BYTES))
  const isKept = await store.saveSlot(acceptor.state).then(
    () => true,
    () => false,
  )
  process.send?.(isKept && answer.vote.kind === 'accepted')
})
process.send?.(true)
