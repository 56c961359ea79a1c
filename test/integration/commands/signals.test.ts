/** Tests how commands handle signals at every stage of their run, including as PID 1 of a container. */

import { type ChildProcess, execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import type { Readable } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import { connect } from '../../../src/client/connect.ts'
import type { Launched } from '../../harness/launch.ts'
import { startNodeProcesses } from '../../harness/node-processes.ts'
import { startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { configure } from '../../support/processes/configured-nodes.ts'
import { launchForTest } from '../../support/processes/launch-for-test.ts'
import { PATIENT, PATIENT_COMMAND } from '../../support/runner/patience.ts'

const PORT = 9220
/** A command prefix that runs a command as PID 1 of a new PID namespace, as in a container. */
const CONTAINER = ['unshare', '--pid', '--fork', '--kill-child', '--mount-proc']
/**
 * The delays between launching a node and sending it a signal, in milliseconds. The delays are spread over the node's
 * startup, but the phase in which a signal arrives depends on the machine.
 */
const MOMENTS_MS = [0, 5, 50, 200, 750]

const SIGNALS: readonly NodeJS.Signals[] = ['SIGTERM', 'SIGINT']

/** Returns the reason why no PID namespace can be created here, or undefined if creating one works. */
function containerProblem(): string | undefined {
  try {
    execFileSync(CONTAINER[0] as string, [...CONTAINER.slice(1), 'true'], { stdio: 'pipe' })
    return undefined
  } catch {
    return 'this user may not make a PID namespace: run the test as root'
  }
}

/**
 * Sends a signal to the process that `unshare` started. The signal comes from outside the PID namespace, like a signal
 * from a container engine.
 */
function signalInside({ child }: Launched, signal: NodeJS.Signals): void {
  const pid = readFileSync(`/proc/${child.pid}/task/${child.pid}/children`, 'utf8').trim()
  process.kill(Number(pid), signal)
}

/** Collects the stream's output from now on, and resolves with that output once it contains `text`. */
function waitForOutput(stream: Readable | null, text: string): Promise<string> {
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
  it.each(MOMENTS_MS)('exits on a SIGTERM that is sent %i ms after the launch', async (delayMs) => {
    using cluster = configure(PORT, 1)
    const node = launchForTest(cluster.start(1), 'ignore')
    await sleep(delayMs)
    node.child.kill('SIGTERM')
    // Death by the signal is also acceptable, because the signal may arrive before Node.js itself has started.
    expect([
      { code: 0, signal: null },
      { code: null, signal: 'SIGTERM' },
    ]).toContainEqual(await node.ended)
  })

  it.for(MOMENTS_MS)(
    'handles SIGTERM as PID 1 even before loading its modules (signal sent after %i ms)',
    async (delayMs, { skip }) => {
      const problem = containerProblem()
      if (problem !== undefined) skip(problem)
      using cluster = configure(PORT + 1, 1)
      const witness = join(cluster.folder, 'witness.cjs')
      // At the moment when the node installs its SIGTERM handler, this preloaded script prints the number of loaded
      // modules. The number includes the script itself.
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
      expect(await waitForOutput(node.child.stdout, ';')).toBe('modules: 1;')
      node.child.stdout?.resume()
      await sleep(delayMs)
      signalInside(node, 'SIGTERM')
      expect(await node.ended).toEqual({ code: 0, signal: null })
    },
  )

  it.each(SIGNALS)('exits on %s while it is still waiting for its peers', async (signal) => {
    using cluster = configure(PORT + 2, 3)
    const node = launchForTest(cluster.start(1), ['ignore', 'pipe', 'inherit'])
    await waitForOutput(node.child.stdout, 'listening')
    node.child.kill(signal)
    await waitForOutput(node.child.stdout, 'stopped')
    expect(await node.ended).toEqual({ code: 0, signal: null })
  })

  it.each([['SIGHUP'], ['SIGQUIT'], ['SIGUSR2'], ['SIGINT', 'SIGTERM', 'SIGHUP']] as const)(
    'writes its snapshot when it is stopped by %s',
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

describe('running nodes under an init process', () => {
  // A shell loop that waits until the program has replaced the forked shell. Until then, that shell could catch a
  // signal that is meant for the program.
  const forked = 'while [ /proc/$node/exe -ef /proc/$$/exe ]; do :; done'
  const init = `trap "kill -TERM \\$node" TERM; "$@" & node=$!; ${forked}; echo up; wait $node; wait $node`

  it('compose.yaml sets `init: true` for every service', () => {
    const compose = parse(readFileSync(resolve(import.meta.dirname, '../../../compose.yaml'), 'utf8'), {
      merge: true,
    })
    for (const service of Object.values(compose.services)) expect(service).toMatchObject({ init: true })
  })

  it.for(MOMENTS_MS)(
    'a node exits on a SIGTERM that is sent %i ms after the launch',
    async (delayMs, { skip }) => {
      const problem = containerProblem()
      if (problem !== undefined) skip(problem)
      using cluster = configure(PORT + 6, 1)
      const node = launchForTest(
        cluster.start(1),
        ['ignore', 'pipe', 'inherit'],
        [...CONTAINER, 'sh', '-c', init, 'sh'],
      )
      await waitForOutput(node.child.stdout, 'up')
      node.child.stdout?.resume()
      await sleep(delayMs)
      signalInside(node, 'SIGTERM')
      expect([0, 143]).toContain((await node.ended).code)
    },
  )
})

describe('a command with --follow', () => {
  const follow = ['events', 'tail', '--follow', '--address', `127.0.0.1:${PORT + 5}`, ...PATIENT_COMMAND]

  it.each(SIGNALS)('is terminated at once by %s, even if its output pipe is closed', async (signal) => {
    await using _node = await startNodeCluster(PORT + 5, 1)
    const read = launchForTest(follow, ['ignore', 'pipe', 'inherit'])
    await waitForOutput(read.child.stdout, 'node.started')
    read.child.kill(signal)
    expect(await read.ended).toEqual({ code: null, signal })

    const unread = launchForTest(follow, ['ignore', 'pipe', 'inherit'])
    await waitForOutput(unread.child.stdout, 'node.started')
    unread.child.stdout?.destroy()
    unread.child.kill(signal)
    expect(await unread.ended).toEqual({ code: null, signal })
  })

  it('exits with 128 plus the signal number when it runs as PID 1', async ({ skip }) => {
    const problem = containerProblem()
    if (problem !== undefined) skip(problem)
    await using _node = await startNodeCluster(PORT + 5, 1)
    for (const [signal, code] of [
      ['SIGTERM', 143],
      ['SIGINT', 130],
    ] as const) {
      const command = launchForTest(follow, ['ignore', 'pipe', 'inherit'], CONTAINER)
      await waitForOutput(command.child.stdout, 'node.started')
      signalInside(command, signal)
      expect(await command.ended).toEqual({ code, signal: null })
    }
  })
})
