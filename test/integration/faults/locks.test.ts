/** Tests locks between real processes while lock holders and nodes are killed or suspended. */

import { type ChildProcess, spawn } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { expect, it } from 'vitest'
import { startNodeProcesses } from '../../harness/node-processes.ts'
import { TopologyWatch } from '../../harness/topology-watch.ts'
import { GuardedCounter } from './guarded-counter.ts'

const ROOT = fileURLToPath(new URL('../../..', import.meta.url))
const FIRST_PORT = 18_300
const USERS = 8
const INCREMENTS = 4000
const KILLS = 10
const STOPS = 10
const TAKEOVERS = 5
/** How long a lock holder stays suspended. This is longer than the lock's time to live. */
const STOP_MS = 3000

it('a counter protected by a lock loses no increment when holders or nodes are killed or suspended', async () => {
  await using counter = await GuardedCounter.open(INCREMENTS)
  await using processes = await startNodeProcesses(FIRST_PORT, 3, { replication: { partitions: 64 } })
  const watch = await TopologyWatch.open(processes.addresses)
  const users = new Map<string, ChildProcess>()
  const start = (name: string): void => {
    const args = ['test/support/processes/locking-process.ts', name, counter.url]
    const child = spawn(process.execPath, [...args, ...processes.addresses], { cwd: ROOT, stdio: 'inherit' })
    users.set(name, child)
  }
  /** Calls `act` on the next process that holds the lock, in the middle of its critical section. */
  const actOnLockHolder = async (act: (child: ChildProcess, name: string) => void): Promise<ChildProcess> => {
    const child = await new Promise<ChildProcess>((resolve) => {
      counter.onRead = (name) => {
        counter.onRead = undefined
        const holder = users.get(name) as ChildProcess
        act(holder, name)
        resolve(holder)
      }
    })
    return child
  }
  /** Waits until the processes have made several more writes. */
  const progress = async (): Promise<void> => {
    const before = counter.writes
    await expect.poll(() => counter.writes).toBeGreaterThan(before + USERS)
  }
  const faults = [
    ...Array.from({ length: KILLS }, () => async () => {
      let killed = ''
      await actOnLockHolder((child, name) => {
        killed = name
        child.kill('SIGKILL')
      })
      start(killed)
    }),
    ...Array.from({ length: STOPS }, () => async () => {
      const child = await actOnLockHolder((holder) => holder.kill('SIGSTOP'))
      await sleep(STOP_MS)
      child.kill('SIGCONT')
    }),
    ...Array.from({ length: TAKEOVERS }, () => async () => {
      await expect.poll(() => watch.problem()).toBeUndefined()
      const node = watch.owners(['counter'])[0] as string
      await processes.kill(node)
      await progress()
      processes.start(node)
    }),
  ]
  try {
    for (let i = 0; i < USERS; i++) start(`user${i}`)
    let done = 0
    for (const fault of faults) {
      await fault()
      await progress()
      done++
    }
    counter.mayEnd = true
    expect(done).toBe(KILLS + STOPS + TAKEOVERS)
    await expect.poll(() => counter.isDone, { timeout: 600_000, interval: 100 }).toBe(true)
    await expect.poll(() => [...users.values()].filter(({ exitCode }) => exitCode === null).length).toBe(0)
    expect(counter.value).toBe(counter.writes)
    // Each suspended holder wrote after its lock had expired, and the counter refused that write.
    expect(counter.refused).toBeGreaterThanOrEqual(STOPS)
    expect(counter.writes).toBeGreaterThanOrEqual(INCREMENTS)
  } finally {
    for (const child of users.values()) child.kill('SIGKILL')
    await watch.close()
  }
})
