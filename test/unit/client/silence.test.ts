import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { type MonitoredNode, SilenceMeter } from '../../../src/client/connection/silence.ts'

const TIMEOUT_MS = 2_000
const NONE = Number.POSITIVE_INFINITY

class Node implements MonitoredNode {
  unansweredSinceMs = NONE
}

/** An event loop that checks when a check is due, and counts the time in which it turned. */
class Loop {
  readonly meter = new SilenceMeter<Node>(TIMEOUT_MS)
  readonly nodes: readonly Node[]
  nowMs = 0
  checked: () => void = () => {}
  /** Time that a process can know of: of a stall only what a late check may take. */
  readonly turned: { readonly fromMs: number; readonly toMs: number; readonly countedMs: number }[] = []
  #checkedMs = 0
  #dueMs = 0

  constructor(count: number) {
    this.nodes = Array.from({ length: count }, () => new Node())
    this.meter.resume(0)
    this.#dueMs = this.meter.intervalMs
  }

  /** Lets time pass. A stalled loop checks once, at the end. */
  pass(ms: number, isStalled: boolean): void {
    const endMs = this.nowMs + ms
    while (!isStalled && this.#dueMs <= endMs) this.#check(this.#dueMs)
    this.nowMs = endMs
    if (isStalled && this.#dueMs <= endMs) this.#check(endMs)
  }

  turnedSince(sinceMs: number): number {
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

describe('a node is silent', () => {
  it('only if it has left a request unanswered for a whole timeout in which the event loop turned', () => {
    let silences = 0
    fc.assert(
      fc.property(steps, (all: Step[]) => {
        const loop = new Loop(3)
        loop.checked = () => {
          for (const node of loop.nodes) {
            if (!loop.meter.isSilent(node)) continue
            silences++
            expect(loop.nowMs - node.unansweredSinceMs).toBeGreaterThanOrEqual(TIMEOUT_MS)
            expect(loop.turnedSince(node.unansweredSinceMs)).toBeGreaterThanOrEqual(TIMEOUT_MS)
          }
        }
        for (const step of all) run(loop, step)
      }),
      { numRuns: 500 },
    )
    expect(silences).toBeGreaterThan(20)
  })

  it('as soon as that time is over, whatever came before', () => {
    fc.assert(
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

  it('not after a stall of an hour, and not after several with an answer in between', () => {
    const loop = new Loop(1)
    const [node] = loop.nodes as [Node]
    for (let round = 0; round < 20; round++) {
      node.unansweredSinceMs = loop.nowMs
      loop.pass(3_600_000, true)
      expect(loop.meter.isSilent(node)).toBe(false)
    }
  })

  it('a whole timeout later than the others, once the cluster is back', () => {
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
