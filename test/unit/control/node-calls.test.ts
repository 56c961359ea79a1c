/**
 * Tests calls between nodes. Each call ends exactly once: with the other node's answer, at its timeout, or when the
 * stream is lost.
 */

import { describe, expect, it } from 'vitest'
import { type CallLink, NodeCalls } from '../../../src/control/node-calls.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import * as is from '../../../src/kernel/shapes.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import type { ControlMessage } from '../../../src/wire/peers/control-frames.ts'

type Call = Extract<ControlMessage, { kind: 'call' }>

/** Connects two nodes with a link on which frames take one millisecond each way. */
function pair(): { time: VirtualTime; a: NodeCalls; b: NodeCalls; link: CallLink; cut(): void } {
  const time = new VirtualTime()
  let isUp = true
  const link: CallLink = {
    send(message) {
      if (!isUp) return false
      time.after(1, () =>
        b.onRequest(message as Call, (answer) =>
          time.after(1, () => {
            if (isUp) a.onReply(answer, link)
          }),
        ),
      )
      return true
    },
  }
  const a = new NodeCalls('a', { scheduler: time, linkTo: (nodeId) => (nodeId === 'b' ? link : undefined) })
  const b = new NodeCalls('b', { scheduler: time, linkTo: () => undefined })
  const cut = (): void => {
    isUp = false
    a.onLinkLost(link)
  }
  return { time, a, b, link, cut }
}

const limits = { timeoutMs: 100 }
const ADD = { name: 'add', request: { x: is.number }, reply: { sum: is.number } }
const FAIL = { name: 'fail', request: {}, reply: {} }
const WAIT = { ...FAIL, name: 'wait' }
const UNKNOWN = { ...FAIL, name: 'unknown' }
/** The topic ADD for a node that sends any JSON. */
const UNCHECKED_ADD = { ...FAIL, name: 'add' }

describe('a call between nodes', () => {
  it('can be sent to another node or to the calling node itself', async () => {
    const { time, a, b } = pair()
    b.serve(ADD, async ({ x }) => ({ sum: x + 1 }))
    a.serve(ADD, async () => ({ sum: -1 }))
    expect(await time.until(a.call('b', ADD, { x: 2 }, limits))).toEqual({ sum: 3 })
    expect(await time.until(a.call('a', ADD, { x: 0 }, limits))).toEqual({ sum: -1 })
  })

  it.each(['a', 'b'])('refuses a malformed request to node %s before the handler runs', async (nodeId) => {
    const { time, a, b } = pair()
    let runs = 0
    for (const node of [a, b]) node.serve(ADD, async () => ({ sum: ++runs }))
    for (const request of [{}, { x: '2' }, { x: null }])
      await expect(time.until(a.call(nodeId, UNCHECKED_ADD, request, limits))).rejects.toMatchObject({
        code: 'PROTOCOL_ERROR',
        message: 'the field "x" is missing or invalid in the call add',
      })
    expect(runs).toBe(0)
    expect(await time.until(a.call(nodeId, ADD, { x: 2 }, limits))).toEqual({ sum: 1 })
  })

  it('refuses a malformed reply, and other calls on the stream still succeed', async () => {
    const { time, a, b } = pair()
    b.serve({ ...ADD, reply: {} }, async ({ x }) => ({ sum: x === 0 ? 'none' : x }))
    const calls = [0, 1].map((x) => a.call('b', ADD, { x }, limits))
    expect(await time.until(Promise.allSettled(calls))).toMatchObject([
      {
        reason: {
          code: 'PROTOCOL_ERROR',
          message: 'the field "sum" is missing or invalid in the reply to add',
        },
      },
      { value: { sum: 1 } },
    ])
  })

  it('passes on unknown fields of the request and of the reply', async () => {
    const { time, a, b } = pair()
    b.serve(ADD, async (request) => ({ ...request, sum: 3 }))
    const request = { x: 2, later: [true] }
    expect(await time.until(a.call('b', ADD, request, limits))).toEqual({ ...request, sum: 3 })
  })

  it('fails with the error code and message of the other node', async () => {
    const { time, a, b } = pair()
    b.serve(FAIL, async () => {
      throw new CacheError('STORAGE_FAILED', 'the disk is full')
    })
    await expect(time.until(a.call('b', FAIL, {}, limits))).rejects.toMatchObject({
      code: 'STORAGE_FAILED',
      message: 'the disk is full',
    })
    await expect(time.until(a.call('b', UNKNOWN, {}, limits))).rejects.toMatchObject({ code: 'UNSUPPORTED' })
    await expect(time.until(a.call('c', ADD, { x: 0 }, limits))).rejects.toMatchObject({
      code: 'UNAVAILABLE',
    })
  })

  it('fails when it times out or its stream is lost', async () => {
    const { time, a, b, cut } = pair()
    let gaveUp = 0
    b.serve(WAIT, (_, signal) => {
      signal.addEventListener('abort', () => gaveUp++)
      return new Promise<never>(() => {})
    })
    await expect(time.until(a.call('b', WAIT, {}, limits))).rejects.toMatchObject({ code: 'TIMEOUT' })
    expect(time.monotonicMs()).toBe(100)
    await time.advance(10)
    expect(gaveUp).toBe(1)
    const call = a.call('b', WAIT, {}, { timeoutMs: 10_000 })
    time.after(5, cut)
    await expect(time.until(call)).rejects.toMatchObject({ code: 'UNAVAILABLE' })
  })

  it('fails when the caller aborts it, and when the node closes', async () => {
    const { time, a, b } = pair()
    b.serve(WAIT, () => new Promise<never>(() => {}))
    const abort = new AbortController()
    const call = a.call('b', WAIT, {}, { ...limits, signal: abort.signal })
    time.after(5, () => abort.abort())
    await expect(time.until(call)).rejects.toMatchObject({ code: 'ABORTED' })
    const other = a.call('b', WAIT, {}, limits)
    time.after(5, () => a.close())
    await expect(time.until(other)).rejects.toMatchObject({ code: 'CLOSED' })
  })

  it('is refused when too many calls are pending', async () => {
    const { time, a, b } = pair()
    b.serve(WAIT, () => new Promise<never>(() => {}))
    const calls = Array.from({ length: 1024 }, () => a.call('b', WAIT, {}, { timeoutMs: 1000 }))
    for (const call of calls) call.catch(() => {})
    await expect(a.call('b', WAIT, {}, limits)).rejects.toMatchObject({ code: 'OVERLOADED' })
    await time.advance(10)
    // The receiving node runs at most 64 calls at a time, and refuses the rest.
    const ends = await Promise.allSettled(calls.slice(64).map((call) => time.until(call)))
    expect(
      ends.every((end) => end.status === 'rejected' && (end.reason as CacheError).code === 'OVERLOADED'),
    ).toBe(true)
  })
})
