import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { type MonitoredNode, SilenceMeter } from '../../../src/client/connection/silence.ts'

const TIMEOUT_MS = 2_000
const NONE = Number.POSITIVE_INFINITY

class Node implements MonitoredNode {
  unansweredSinceMs = NONE
}

/**
 * A simulated event loop that runs the checks of a `SilenceMeter` when they are due, and records how long the loop was
 * running rather than stalled.
 */
class Loop {
  readonly meter = new SilenceMeter<Node>(TIMEOUT_MS)
  readonly nodes: readonly Node[]
  nowMs = 0
  checked: () => void = () => {}
  /**
   * The intervals between checks. `countedMs` is the part of an interval that counts as running time. If the loop
   * stalled, only the planned interval plus a tolerance of 50 ms counts.
   */
  readonly turned: { readonly fromMs: number; readonly toMs: number; readonly countedMs: number }[] = []
  #checkedMs = 0
  #dueMs = 0

  constructor(count: number) {
    this.nodes = Array.from({ length: count }, () => new Node())
    this.meter.resume(0)
    this.#dueMs = this.meter.intervalMs
  }

  /** Advances the time by `ms`. A stalled loop runs only one check, at the end. */
  pass(ms: number, isStalled: boolean): void {
    const endMs = this.nowMs + ms
    while (!isStalled && this.#dueMs <= endMs) this.#check(this.#dueMs)
    this.nowMs = endMs
    if (isStalled && this.#dueMs <= endMs) this.#check(endMs)
  }

  runningMsSince(sinceMs: number): number {
    return this.turned.reduce((sum, { toMs, countedMs }) => sum + (toMs > sinceMs ? countedMs : 0), 0)
  }

  #check(atMs: number): void {
    const plannedMs = this.#dueMs - this.#checkedMs
    this.turned.push({
      fromMs: this.#checkedMs,
      toMs: atMs,
      countedMs: Math.min(atMs - this.#checkedMs, plannedMs + 50),
    })
    this.nowMs = atMs
    this.meter.check(atMs, this.nodes)
    this.#checkedMs = atMs
    this.#dueMs = atMs + (this.meter.nextCheckMs ?? this.meter.intervalMs)
    this.checked()
  }
}

type Step =
  | { readonly what: 'ask' | 'answer'; readonly node: number }
  | { readonly what: 'turn'; readonly ms: number }
  | { readonly what: 'stall'; readonly ms: number }

const steps = fc.array(
  fc.oneof(
    { weight: 3, arbitrary: fc.record({ what: fc.constant('ask' as const), node: fc.nat(2) }) },
    { weight: 1, arbitrary: fc.record({ what: fc.constant('answer' as const), node: fc.nat(2) }) },
    { weight: 5, arbitrary: fc.record({ what: fc.constant('turn' as const), ms: fc.nat(900) }) },
    { weight: 1, arbitrary: fc.record({ what: fc.constant('stall' as const), ms: fc.nat(60_000) }) },
  ),
  { maxLength: 60 },
)

function run(loop: Loop, step: Step): void {
  if (step.what === 'turn' || step.what === 'stall') {
    loop.pass(step.ms, step.what === 'stall')
    return
  }
  const node = loop.nodes[step.node] as Node
  if (step.what === 'answer') node.unansweredSinceMs = NONE
  else if (node.unansweredSinceMs === NONE) node.unansweredSinceMs = loop.nowMs
}

describe('SilenceMeter', () => {
  it('reports a node as silent only after a whole timeout without an answer, excluding event-loop stalls', async () => {
    let silences = 0
    await fc.assert(
      fc.property(steps, (all: Step[]) => {
        const loop = new Loop(3)
        loop.checked = () => {
          for (const node of loop.nodes) {
            if (!loop.meter.isSilent(node)) continue
            silences++
            expect(loop.nowMs - node.unansweredSinceMs).toBeGreaterThanOrEqual(TIMEOUT_MS)
            expect(loop.runningMsSince(node.unansweredSinceMs)).toBeGreaterThanOrEqual(TIMEOUT_MS)
          }
        }
        for (const step of all) run(loop, step)
      }),
      { numRuns: 500 },
    )
    expect(silences).toBeGreaterThan(20)
  })

  it('reports a node as silent as soon as the timeout has passed, whatever happened before', async () => {
    await fc.assert(
      fc.property(steps, fc.nat(2), (all: Step[], index) => {
        const loop = new Loop(3)
        for (const step of all) run(loop, step)
        const node = loop.nodes[index] as Node
        run(loop, { what: 'answer', node: index })
        loop.pass(TIMEOUT_MS, false)
        run(loop, { what: 'ask', node: index })
        loop.pass(TIMEOUT_MS - 1, false)
        expect(loop.meter.isSilent(node)).toBe(false)
        loop.pass(2 + loop.meter.intervalMs, false)
        expect(loop.meter.isSilent(node)).toBe(true)
      }),
      { numRuns: 300 },
    )
  })

  it("does not report a responsive node as silent when the client's own event loop stalls for hours", () => {
    const loop = new Loop(1)
    const [node] = loop.nodes as [Node]
    for (let round = 0; round < 20; round++) {
      node.unansweredSinceMs = loop.nowMs
      loop.pass(3_600_000, true)
      expect(loop.meter.isSilent(node)).toBe(false)
    }
  })

  it('gives the remaining silent nodes a new timeout when the first node returns from a full outage', () => {
    const loop = new Loop(2)
    const [first, second] = loop.nodes as [Node, Node]
    first.unansweredSinceMs = 0
    second.unansweredSinceMs = 0
    loop.pass(10_000, false)
    expect(loop.nodes.every((node) => loop.meter.isSilent(node))).toBe(true)
    first.unansweredSinceMs = NONE
    loop.meter.reset(loop.nowMs)
    loop.pass(TIMEOUT_MS - 1, false)
    expect(loop.meter.isSilent(second)).toBe(false)
    loop.pass(loop.meter.intervalMs, false)
    expect(loop.nodes.map((node) => loop.meter.isSilent(node))).toEqual([false, true])
  })
})
