/** Signals at every moment of a command's life, also where it is the first process of its container. */

import { type ChildProcess, execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import type { Readable } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import type { Launched } from '../../scripts/harness/launch.ts'
import { startNodeProcesses } from '../../scripts/harness/node-processes.ts'
import { connect } from '../../src/client/connect.ts'
import { configure } from '../support/configured-nodes.ts'
import { launchForTest } from '../support/launch-for-test.ts'
import { startNodeCluster } from '../support/node-cluster.ts'
import { PATIENT, PATIENT_COMMAND } from '../support/patience.ts'

const PORT = 9220
/** Makes a command the first process of a PID namespace, as that of a container is. */
const CONTAINER = ['unshare', '--pid', '--fork', '--kill-child', '--mount-proc']
/** From the launch until a node has started, in milliseconds. The machine varies what a process is doing at each of them. */
const MOMENTS_MS = [0, 5, 50, 200, 750]

const SIGNALS: readonly NodeJS.Signals[] = ['SIGTERM', 'SIGINT']

/** Why there can be no container here; undefined when there can. */
function containerProblem(): string | undefined {
  try {
    execFileSync(CONTAINER[0] as string, [...CONTAINER.slice(1), 'true'], { stdio: 'pipe' })
    return undefined
  } catch {
    return 'this user may not make a PID namespace: run the test as root'
  }
}

/** Signals the process that `unshare` started, from outside of its container, as engines do. */
function signalInside({ child }: Launched, signal: NodeJS.Signals): void {
  const pid = readFileSync(`/proc/${child.pid}/task/${child.pid}/children`, 'utf8').trim()
  process.kill(Number(pid), signal)
}

/** Resolves with what is said from now on, once `text` is in it. */
function said(stream: Readable | null, text: string): Promise<string> {
  return new Promise((resolve, reject) => {
    let all = ''
    stream?.once('end', () => reject(new Error(`it ended without "${text}": ${all}`)))
    const more = (chunk: Buffer): void => {
      all += chunk.toString()
      if (!all.includes(text)) return
      stream?.off('data', more)
      resolve(all)
    }
    stream?.on('data', more)
  })
}

describe('a node', () => {
  it.each(MOMENTS_MS)('is ended by SIGTERM %i ms after it was launched', async (delayMs) => {
    using cluster = configure(PORT, 1)
    const node = launchForTest(cluster.start(1), 'ignore')
    await sleep(delayMs)
    node.child.kill('SIGTERM')
    // Before Node.js itself has started, the system ends the process.
    expect([
      { code: 0, signal: null },
      { code: null, signal: 'SIGTERM' },
    ]).toContainEqual(await node.ended)
  })

  it.for(MOMENTS_MS)(
    'is ended as PID 1 by SIGTERM %i ms after its program began, which handles it before it loads anything',
    async (delayMs, { skip }) => {
      const problem = containerProblem()
      if (problem !== undefined) skip(problem)
      using cluster = configure(PORT + 1, 1)
      const witness = join(cluster.folder, 'witness.cjs')
      // Says how many modules there are, itself included, when the signal is first handled.
      writeFileSync(
        witness,
        `process.on('newListener', (name) => {
          if (name === 'SIGTERM') require('node:fs').writeSync(1, 'modules: ' + Object.keys(require.cache).length + ';')
        })`,
      )
      const node = launchForTest(
        cluster.start(1),
        ['ignore', 'pipe', 'inherit'],
        ['env', `NODE_OPTIONS=--require=${witness}`, ...CONTAINER],
      )
      expect(await said(node.child.stdout, ';')).toBe('modules: 1;')
      node.child.stdout?.resume()
      await sleep(delayMs)
      signalInside(node, 'SIGTERM')
      expect(await node.ended).toEqual({ code: 0, signal: null })
    },
  )

  it.each(SIGNALS)('that waits for its peers is ended by %s', async (signal) => {
    using cluster = configure(PORT + 2, 3)
    const node = launchForTest(cluster.start(1), ['ignore', 'pipe', 'inherit'])
    await said(node.child.stdout, 'listening')
    node.child.kill(signal)
    await said(node.child.stdout, 'stopped')
    expect(await node.ended).toEqual({ code: 0, signal: null })
  })

  it.each([['SIGHUP'], ['SIGQUIT'], ['SIGUSR2'], ['SIGINT', 'SIGTERM', 'SIGHUP']] as const)(
    'writes its snapshot when %s begins to stop it',
    async (...signals) => {
      const more = { replication: { partitions: 8 }, snapshots: { interval: '1h' } }
      await using cluster = await startNodeProcesses(24_720, 1, more)
      const open = () => connect({ ...PATIENT, nodes: cluster.addresses })
      {
        await using cache = await open()
        await cache.set('cart', 1)
      }
      const child = cluster.nodes[0]?.child as ChildProcess
      for (const signal of signals) child.kill(signal)
      expect(await once(child, 'exit')).toEqual([0, null])
      cluster.start('node1')
      await using cache = await open()
      expect(await cache.get('cart')).toBe(1)
    },
  )
})

describe('a node behind an init process, as compose.yaml starts it', () => {
  // Until the program has replaced the forked shell, that shell may still catch a signal that is meant for the program.
  const forked = 'while [ /proc/$node/exe -ef /proc/$$/exe ]; do :; done'
  const init = `trap "kill -TERM \\$node" TERM; "$@" & node=$!; ${forked}; echo up; wait $node; wait $node`

  it('has one', () => {
    const compose = parse(readFileSync(resolve(import.meta.dirname, '../../compose.yaml'), 'utf8'), {
      merge: true,
    })
    for (const service of Object.values(compose.services)) expect(service).toMatchObject({ init: true })
  })

  it.for(MOMENTS_MS)('is ended by SIGTERM %i ms after it was launched', async (delayMs, { skip }) => {
    const problem = containerProblem()
    if (problem !== undefined) skip(problem)
    using cluster = configure(PORT + 6, 1)
    const node = launchForTest(
      cluster.start(1),
      ['ignore', 'pipe', 'inherit'],
      [...CONTAINER, 'sh', '-c', init, 'sh'],
    )
    await said(node.child.stdout, 'up')
    node.child.stdout?.resume()
    await sleep(delayMs)
    signalInside(node, 'SIGTERM')
    expect([0, 143]).toContain((await node.ended).code)
  })
})

describe('a command that follows', () => {
  const follow = ['events', 'tail', '--follow', '--address', `127.0.0.1:${PORT + 5}`, ...PATIENT_COMMAND]

  it.each(SIGNALS)('ends at once by %s, also when nobody reads it', async (signal) => {
    await using _node = await startNodeCluster(PORT + 5, 1)
    const read = launchForTest(follow, ['ignore', 'pipe', 'inherit'])
    await said(read.child.stdout, 'node.started')
    read.child.kill(signal)
    expect(await read.ended).toEqual({ code: null, signal })

    const unread = launchForTest(follow, ['ignore', 'pipe', 'inherit'])
    await said(unread.child.stdout, 'node.started')
    unread.child.stdout?.destroy()
    unread.child.kill(signal)
    expect(await unread.ended).toEqual({ code: null, signal })
  })

  it('ends as PID 1 with the exit code that shells give a signal', async ({ skip }) => {
    const problem = containerProblem()
    if (problem !== undefined) skip(problem)
    await using _node = await startNodeCluster(PORT + 5, 1)
    for (const [signal, code] of [
      ['SIGTERM', 143],
      ['SIGINT', 130],
    ] as const) {
      const command = launchForTest(follow, ['ignore', 'pipe', 'inherit'], CONTAINER)
      await said(command.child.stdout, 'node.started')
      signalInside(command, signal)
      expect(await command.ended).toEqual({ code, signal: null })
    }
  })
})
