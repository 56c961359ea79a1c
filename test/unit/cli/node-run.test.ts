import { beforeEach, describe, expect, it } from 'vitest'
import { NodeRun, RESTART_DELAY_MS, type RunningNode } from '../../../src/cli/node-run.ts'
import { CacheError, type ErrorCode } from '../../../src/kernel/errors.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'

/** A fake node. The test decides when the node fails and when the node finishes closing. */
class SteppedNode implements RunningNode {
  closes = 0
  fail: (code: ErrorCode) => void = () => {}
  closed: () => void = () => {}
  readonly #closing = new Promise<void>((resolve) => {
    this.closed = resolve
  })
  readonly failed = new Promise<CacheError>((resolve) => {
    this.fail = (code) => resolve(new CacheError(code, 'it can not go on'))
  })

  close(): Promise<void> {
    this.closes++
    return this.#closing
  }
}

describe('NodeRun', () => {
  let time: VirtualTime
  let exits: number[]
  let nodes: SteppedNode[]
  /** Completes the start of the most recently created node. */
  let started: () => void
  let run: NodeRun

  beforeEach(async () => {
    time = new VirtualTime()
    exits = []
    nodes = []
    run = new NodeRun({
      start: () =>
        new Promise((resolve) => {
          const node = new SteppedNode()
          nodes.push(node)
          started = () => resolve(node)
        }),
      scheduler: time,
      exit: (code) => exits.push(code),
      report: () => {},
    })
    run.run().catch(() => exits.push(-1))
    await time.advance(1)
  })

  it('exits at once on a stop signal while the node is starting', () => {
    run.stop()
    expect(exits).toEqual([0])
  })

  it('exits only after the node has closed gracefully, even if more stop signals arrive', async () => {
    started()
    await time.advance(1)
    run.stop()
    await time.advance(60_000)
    expect(exits).toEqual([])
    run.stop()
    expect(exits).toEqual([])
    nodes[0]?.closed()
    await time.advance(1)
    expect(exits).toEqual([0])
    expect(nodes.map(({ closes }) => closes)).toEqual([1])
  })

  it('restarts a node that was declared dead, unless a stop signal arrives before the restart', async () => {
    started()
    nodes[0]?.fail('CLOSED')
    nodes[0]?.closed()
    await time.advance(RESTART_DELAY_MS - 1)
    expect(nodes).toHaveLength(1)
    await time.advance(2)
    expect(nodes).toHaveLength(2)
    started()
    nodes[1]?.fail('CLOSED')
    nodes[1]?.closed()
    await time.advance(RESTART_DELAY_MS / 2)
    run.stop()
    expect(exits).toEqual([0])
    await time.advance(2 * RESTART_DELAY_MS)
    expect(nodes).toHaveLength(2)
    expect(nodes.map(({ closes }) => closes)).toEqual([1, 1])
  })

  it('exits without restarting the node if a stop signal arrives while the failed node is closing', async () => {
    started()
    nodes[0]?.fail('CLOSED')
    await time.advance(1)
    run.stop()
    expect(exits).toEqual([])
    nodes[0]?.closed()
    await time.advance(2 * RESTART_DELAY_MS)
    expect(exits).toEqual([0])
    expect(nodes).toHaveLength(1)
  })

  it.each([
    ['CONFIGURATION', 1],
    ['STORAGE_FAILED', 3],
  ] as const)('does not restart the node after %s', async (code, exit) => {
    started()
    nodes[0]?.fail(code)
    await time.advance(2 * RESTART_DELAY_MS)
    expect(exits).toEqual([exit])
    expect(nodes).toHaveLength(1)
  })
})
