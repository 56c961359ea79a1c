/**
 * Tests gossip between real processes over gRPC, for behaviour that needs real sockets and signals.
 *
 * If the test machine stalls, a healthy process may be suspected, or declared dead after a timeout. These tests
 * therefore assert only that such a process is never reported as proven dead. simulation/membership/membership.test.ts
 * asserts that healthy nodes are not accused at all.
 */

import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { until } from '../../support/runner/patience.ts'

const SCRIPT = fileURLToPath(new URL('./gossip-process.ts', import.meta.url))
const ADDRESSES = [7585, 7586, 7587].map((port) => `127.0.0.1:${port}`)

interface Seen {
  readonly by: string
  readonly of: string
  readonly verdict: string
  readonly proven: boolean
}

describe('gossip between processes', () => {
  const children = new Map<string, ChildProcess>()
  let seen: Seen[]

  function start(nodeId: string): void {
    const child = fork(SCRIPT, [nodeId, ...ADDRESSES], {
      execArgv: [],
      stdio: ['pipe', 'inherit', 'inherit', 'ipc'],
    })
    child.on('message', (message: Omit<Seen, 'by'>) => seen.push({ by: nodeId, ...message }))
    children.set(nodeId, child)
  }

  function child(nodeId: string): ChildProcess {
    const found = children.get(nodeId)
    if (found === undefined) throw new Error(`${nodeId} does not run`)
    return found
  }

  /** Returns the state that each other process last reported for the node `nodeId`, such as alive, suspect or dead. */
  function verdictsOn(nodeId: string): Seen[] {
    const all = seen.filter(({ of, by, verdict }) => of === nodeId && by !== nodeId && verdict !== 'linked')
    return [...new Map(all.map((one) => [one.by, one])).values()]
  }

  const bothPeersReport = (nodeId: string, verdict: string): boolean =>
    verdictsOn(nodeId).filter((one) => one.verdict === verdict).length === 2

  const untilAllAlive = (): Promise<void> =>
    until(() => [...children.keys()].every((nodeId) => bothPeersReport(nodeId, 'alive')))

  const provenDead = (): Set<string> =>
    new Set(seen.filter(({ verdict, proven }) => proven && verdict.endsWith('dead')).map(({ of }) => of))

  beforeEach(async () => {
    seen = []
    for (const nodeId of ['n1', 'n2', 'n3']) start(nodeId)
    // Wait until all processes are directly connected. A process may know a peer through gossip alone, but needs its
    // own stream to that peer to prove it dead.
    const linksTo = (nodeId: string): number =>
      new Set(seen.filter(({ of, verdict }) => of === nodeId && verdict === 'linked').map(({ by }) => by))
        .size
    await until(() => [...children.keys()].every((nodeId) => linksTo(nodeId) === 2))
    await untilAllAlive()
    // Discard all but the latest report of each peer's state, because a process that started late may have been
    // suspected at first.
    seen = [...children.keys()].flatMap(verdictsOn)
  })

  afterEach(async () => {
    for (const one of children.values()) {
      if (one.exitCode !== null || one.signalCode !== null) continue
      const gone = once(one, 'exit')
      one.kill('SIGKILL')
      await gone
    }
    children.clear()
  })

  it('peers report a killed process as proven dead, and as alive once it restarts', async () => {
    child('n3').kill('SIGKILL')
    await until(() => bothPeersReport('n3', 'dead') && verdictsOn('n3').every(({ proven }) => proven))
    expect(provenDead()).toEqual(new Set(['n3']))
    start('n3')
    await until(() => bothPeersReport('n3', 'alive'))
  })

  it('peers report a suspended process as presumed dead, and as alive once it resumes', async () => {
    child('n2').kill('SIGSTOP')
    await until(() => bothPeersReport('n2', 'dead'))
    child('n2').kill('SIGCONT')
    await untilAllAlive()
    expect(provenDead()).toEqual(new Set())
  })

  it('peers suspect a process while its event loop is stalled, and stop suspecting it when the stall ends', async () => {
    child('n1').send('stall')
    await until(() => seen.some(({ of, verdict }) => of === 'n1' && verdict === 'suspect'))
    child('n1').stdin?.write('.')
    await untilAllAlive()
    expect(provenDead()).toEqual(new Set())
  })
})
