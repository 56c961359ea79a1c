/**
 * Tests the chaos runner itself with a short run, using faults that any cluster should survive. Use `npm run chaos` for
 * long runs.
 */

import { readFileSync } from 'node:fs'
import { createConnection, createServer, type Server, type Socket } from 'node:net'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterEach, describe, expect, it } from 'vitest'
import { parseHistory } from '../../../src/testing/history.ts'
import { parseOptions, USAGE } from '../../chaos/options.ts'
import { runChaos } from '../../chaos/runner.ts'
import { CommandLine } from '../../harness/command-line.ts'
import { COARSE_TIMER, type DelayTimer } from '../../harness/network/delay-timer.ts'
import { PairProxy } from '../../harness/network/pair-proxy.ts'
import { until } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const NODE_PORT = 7890
const PROXY_PORT = 7891

describe('a chaos run of a few seconds', () => {
  it('injects faults, checks the results that clients received, and passes', async () => {
    const folder = folderForTest()
    const words =
      '--minutes 0.1 --faults stall,client-cut,kill --quiet 1 --clients 1 --seed 5 --port-base 8300'
    const options = parseOptions(new CommandLine(words.split(' '), USAGE))
    const report = await runChaos(options, folder)
    expect(report.failures).toEqual([])
    expect(report.faults.length).toBeGreaterThan(0)
    expect(report.ledger.acknowledged).toBeGreaterThan(100)
    const history = parseHistory(readFileSync(join(folder, 'history.jsonl'), 'utf8'))
    expect(history.length).toBe(report.history.operations)
    expect(history.length).toBeGreaterThan(100)
  })
})

describe('a proxy between two processes', () => {
  let server: Server | undefined
  let proxy: PairProxy | undefined
  const sockets = new Set<Socket>()

  afterEach(async () => {
    proxy?.close()
    for (const socket of sockets) socket.destroy()
    sockets.clear()
    await new Promise<void>((resolve) => (server === undefined ? resolve() : server.close(() => resolve())))
    server = undefined
  })

  /** Starts a server that echoes its input in upper case, and returns a proxy in front of that server. */
  async function open(timer?: DelayTimer): Promise<PairProxy> {
    const listening = createServer((socket) => {
      sockets.add(socket)
      socket.on('data', (bytes) => socket.write(bytes.toString().toUpperCase()))
      socket.on('error', () => {})
    })
    server = listening
    await new Promise<void>((resolve) => listening.listen(NODE_PORT, '127.0.0.1', resolve))
    const opened = new PairProxy(PROXY_PORT, NODE_PORT, timer)
    proxy = opened
    opened.nodeIsUp(true)
    return opened
  }

  async function dial(): Promise<{
    socket: Socket
    received: () => string
    failed: () => string | undefined
  }> {
    let text = ''
    let code: string | undefined
    const socket = createConnection({ host: '127.0.0.1', port: PROXY_PORT })
    sockets.add(socket)
    socket.on('data', (bytes) => {
      text += bytes.toString()
    })
    socket.on('error', (error: NodeJS.ErrnoException) => {
      code = error.code
    })
    await new Promise((resolve) => socket.once('connect', resolve).once('error', resolve))
    return { socket, received: () => text, failed: () => code }
  }

  it('passes bytes both ways', async () => {
    await open()
    const { socket, received } = await dial()
    socket.write('a')
    await until(() => received() === 'A')
  })

  it('holds back bytes while either direction is cut, and delivers them once the link is restored', async () => {
    const between = await open()
    const { socket, received } = await dial()
    socket.write('a')
    await until(() => received() === 'A')
    for (const direction of ['forth', 'back'] as const) {
      const before = received()
      between.setCut(direction, true)
      socket.write('b')
      await sleep(150)
      expect(received()).toBe(before)
      between.setCut(direction, false)
      await until(() => received() === `${before}B`)
    }
  })

  it('makes new connections hang while the link is cut', async () => {
    const between = await open()
    between.setCut('back', true)
    const { socket, received } = await dial()
    socket.write('a')
    await sleep(150)
    expect(received()).toBe('')
    between.setCut('back', false)
    await until(() => received() === 'A')
  })

  it('keeps bytes in order when it delays them', async () => {
    // Capture the proxy's timers, so that the delay ends only when the test releases them.
    const held: Parameters<DelayTimer['at']>[] = []
    let at: DelayTimer['at'] = (...wait) => void held.push(wait)
    const between = await open({ arrivalMs: () => COARSE_TIMER.arrivalMs(), at: (...wait) => at(...wait) })
    const { socket, received } = await dial()
    socket.write('a')
    await until(() => received() === 'A')
    between.setDelay('forth', 200)
    const sentMs = performance.now()
    socket.write('b')
    await until(() => held.length > 0)
    expect(held[0]?.[0]).toBeGreaterThanOrEqual(sentMs + 200)
    between.setDelay('forth', 0)
    socket.write('c')
    await sleep(100)
    expect(received()).toBe('A')
    at = (...wait) => COARSE_TIMER.at(...wait)
    for (const wait of held) at(...wait)
    await until(() => received() === 'ABC')
  })

  it('can reset open connections, and refuses new connections while its target is marked as down', async () => {
    const between = await open()
    const first = await dial()
    between.reset()
    await until(() => first.failed() === 'ECONNRESET')
    between.nodeIsUp(false)
    await until(async () => (await dial()).failed() === 'ECONNREFUSED')
    between.nodeIsUp(true)
    let third = await dial()
    while (third.failed() !== undefined) third = await dial()
    third.socket.write('a')
    await until(() => third.received() === 'A')
  })
})
