/** Gossip between real processes over gRPC: what only the system's own sockets and signals can show. */

import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { until } from '../support/patience.ts'

const SCRIPT = fileURLToPath(new URL('../support/gossip-process.ts', import.meta.url))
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
    const child = fork(SCRIPT, [nodeId, ...ADDRESSES], { execArgv: ['--import', 'tsx'] })
    child.on('message', (message: Omit<Seen, 'by'>) => seen.push({ by: nodeId, ...message }))
    children.set(nodeId, child)
  }

  function child(nodeId: string): ChildProcess {
    const found = children.get(nodeId)
    if (found === undefined) throw new Error(`${nodeId} does not run`)
    return found
  }

  const count = (of: string, verdict: string): number =>
    new Set(seen.filter((one) => one.of === of && one.verdict === verdict).map(({ by }) => by)).size

  beforeEach(async () => {
    seen = []
    for (const nodeId of ['n1', 'n2', 'n3']) start(nodeId)
    // A process that starts late may be suspected at first, so only the latest verdict of each about each other counts.
    const latest = (): string[] => [
      ...new Map(
        seen.filter(({ verdict }) => verdict !== 'linked').map((one) => [`${one.by} ${one.of}`, one.verdict]),
      ).values(),
    ]
    // A process may be known by hearsay alone. Only those with a stream of their own to it can prove its death.
    const isLinked = (): boolean => [...children.keys()].every((nodeId) => count(nodeId, 'linked') === 2)
    await until(() => isLinked() && latest().filter((verdict) => verdict === 'alive').length === 6)
    seen = []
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

  it('proves a killed process dead, and takes its successor in', async () => {
    child('n3').kill('SIGKILL')
    await until(() => count('n3', 'dead') === 2)
    const dead = seen.filter(({ verdict }) => verdict === 'dead')
    expect(dead.every(({ of, proven }) => of === 'n3' && proven)).toBe(true)
    start('n3')
    await until(() => count('n3', 'alive') === 2)
  })

  it('gives a stopped process up, without proof, and takes it back', async () => {
    child('n2').kill('SIGSTOP')
    await until(() => count('n2', 'dead') === 2)
    const dead = seen.filter(({ verdict }) => verdict === 'dead')
    expect(dead.every(({ of, proven }) => of === 'n2' && !proven)).toBe(true)
    seen = []
    child('n2').kill('SIGCONT')
    await until(() => count('n2', 'alive') === 2)
    expect(seen.filter(({ verdict }) => verdict === 'dead' || verdict === 'declared-dead')).toEqual([])
  })

  it('declares nobody dead because of a process whose event loop stalls for two seconds', async () => {
    child('n1').send(2000)
    await sleep(6000)
    expect(seen.filter(({ verdict }) => verdict === 'dead')).toEqual([])
    expect(seen.filter(({ verdict, of }) => verdict === 'suspect' && of !== 'n1')).toEqual([])
  })
})
