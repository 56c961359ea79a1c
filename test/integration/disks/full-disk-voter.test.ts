/**
 * Fills and frees the real disk of a Paxos voter, and then kills the voter. Every round that the voter reported as
 * written must still be on the disk.
 */

import { type ChildProcess, execFileSync, fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { Level } from 'level'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { LevelStore } from '../../../src/adapters/level/level-store.ts'
import { systemRandom } from '../../../src/adapters/system/random.ts'
import { ConsensusStore } from '../../../src/consensus/consensus-store.ts'
import { SmallDisk } from '../../harness/cluster/small-disk.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const PROGRAM = fileURLToPath(new URL('./voter-process.ts', import.meta.url))
/** The command from util-linux that sets the resource limits of a running process. */
const PRLIMIT = 'prlimit'
const ROUNDS_MAX = 5000
/** The file size limit. A few Paxos rounds fit within the limit, and the next write is then cut off in the middle. */
const FILE_BYTES_MAX = 20_500

let folder: string
let voter: ChildProcess

beforeEach(() => {
  folder = folderForTest()
})
afterEach(() => {
  voter.kill('SIGKILL')
})

async function start(dataDir: string): Promise<void> {
  voter = fork(PROGRAM, [dataDir], { execArgv: [] })
  await once(voter, 'message')
}

async function writeRound(round: number): Promise<boolean> {
  const answer = once(voter, 'message')
  voter.send(round)
  return (await answer)[0]
}

async function roundAfterKill(dataDir: string): Promise<number | undefined> {
  const ended = once(voter, 'exit')
  voter.kill('SIGKILL')
  await ended
  // Open the database with plain LevelDB first, so that the test fails if the write-ahead log has a gap. LevelDB
  // discards the records after a gap, whereas `LevelStore` would recover them and hide the problem.
  const level = new Level(dataDir)
  await level.open()
  await level.close()
  const store = await LevelStore.open(dataDir)
  const { kept } = await ConsensusStore.open(store, systemRandom)
  await store.close()
  return kept.acceptor?.promised?.round
}

/**
 * Makes the voter write rounds while the disk is repeatedly filled and freed.
 * @returns the last round that the voter reported as written
 */
async function voteOn(disk: { fill(): unknown; free(): unknown }): Promise<number> {
  let round = 1
  for (let times = 0; times < 3; times++) {
    await disk.fill()
    while (await writeRound(round)) expect(++round).toBeLessThan(ROUNDS_MAX)
    // Send a few more rounds while the disk is full, and ignore their results.
    for (let i = 0; i < 3; i++) await writeRound(++round)
    await disk.free()
    for (let i = 0; i < 30; i++) expect(await writeRound(++round)).toBe(true)
    round++
  }
  return round - 1
}

describe('a voter that is killed some time after its disk was full', () => {
  it('remembers its last Paxos promise (on a small file system)', async ({ skip }) => {
    const problem = SmallDisk.problem()
    if (problem !== undefined) skip(problem)
    const disk = await SmallDisk.mount(join(folder, 'disk'), 16)
    try {
      await start(disk.dataDir)
      const last = await voteOn(disk)
      expect(await roundAfterKill(disk.dataDir)).toBe(last)
    } finally {
      voter.kill('SIGKILL')
      await disk[Symbol.asyncDispose]()
    }
  })

  it('remembers its last Paxos promise (under a file size limit)', async ({ skip }) => {
    if (process.platform !== 'linux') skip('the size of files is limited by prlimit, which is on Linux only')
    await start(folder)
    const limit = (bytes: number | 'unlimited'): void =>
      void execFileSync(PRLIMIT, ['--pid', `${voter.pid}`, `--fsize=${bytes}:unlimited`])
    const last = await voteOn({ fill: () => limit(FILE_BYTES_MAX), free: () => limit('unlimited') })
    expect(await roundAfterKill(folder)).toBe(last)
  })
})
