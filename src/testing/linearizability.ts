/**
 * Decides whether a history is linearizable. That is the case if each operation can be assigned one moment between its
 * call and its return, such that a single copy of the data would give the same answers when it executes the operations
 * in that order.
 *
 * Keys are independent (linearizability is local), so each key is checked separately. The checker uses the algorithm of
 * Wing & Gong (1993) with Lowe's cache of visited configurations (2017). It tries any remaining operation that was
 * called before the earliest remaining return, and backtracks when no operation fits.
 *
 * Operations with unknown outcome never return, so they could be tried everywhere. It suffices to try them right before
 * an operation that does not fit without them, since they can otherwise just as well come later. Reads that fit and
 * change nothing are taken at once.
 *
 * The problem is NP-complete. A search that exceeds its step budget ends as `undecided`, which proves nothing and must
 * fail a test.
 */

import { warnOfUnknown } from '../kernel/option-checks.ts'
import type { HistoryOperation } from './history.ts'
import { historyLine } from './history.ts'
import { EMPTY_KEY, type KeyState, stateText, step } from './key-model.ts'

export type Verdict = 'linearizable' | 'violation' | 'undecided'

export interface LinearizabilityOptions {
  /** The maximum number of search steps per key. One step applies one operation to one state. Default 2,000,000. */
  readonly stepsMax?: number
}

export interface LinearizabilityReport {
  /** The worst verdict of any key. `violation` is worse than `undecided`, which is worse than `linearizable`. */
  readonly verdict: Verdict
  readonly keys: number
  readonly operations: number
  readonly steps: number
  readonly violations: readonly Violation[]
  /** Keys that could not be decided within the budget. */
  readonly undecided: readonly string[]
}

/** Why the history of one key is not linearizable. */
export interface Violation {
  readonly key: string
  /** The first operation, by return time, that makes the history impossible. */
  readonly operation: HistoryOperation
  /**
   * The failing operation, the operations concurrent with it and a few preceding operations, in the order of their
   * calls.
   */
  readonly around: readonly HistoryOperation[]
}

const STEPS_MAX = 2_000_000
const BEFORE_SHOWN = 4

export function checkLinearizability(
  history: Iterable<HistoryOperation>,
  options: LinearizabilityOptions = {},
): LinearizabilityReport {
  warnOfUnknown(options, ['stepsMax'], 'checkLinearizability')
  const stepsMax = options.stepsMax ?? STEPS_MAX
  const byKey = new Map<string, HistoryOperation[]>()
  let operations = 0
  for (const operation of history) {
    operations++
    byKey.getOrInsert(operation.key, []).push(operation)
  }
  const violations: Violation[] = []
  const undecided: string[] = []
  let steps = 0
  for (const [key, own] of byKey) {
    const search = new Search(own, stepsMax)
    const verdict = search.run()
    steps += search.steps
    if (verdict === 'undecided') undecided.push(key)
    else if (verdict === 'violation') violations.push(explain(key, own, stepsMax))
  }
  const verdict = violations.length > 0 ? 'violation' : undecided.length > 0 ? 'undecided' : 'linearizable'
  return { verdict, keys: byKey.size, operations, steps, violations, undecided }
}

/** Formats a violation as a list of the surrounding operations, with the impossible operation marked. */
export function describeViolation(violation: Violation): string {
  const lines = violation.around.map(
    (operation) => `${operation === violation.operation ? '  > ' : '    '}${historyLine(operation)}`,
  )
  return [`key ${JSON.stringify(violation.key)} can't be explained from here on:`, ...lines].join('\n')
}

/**
 * A possible next step of the search: zero or more operations with unknown outcome, followed by one answered operation.
 */
interface Move {
  readonly definite: number
  /**
   * The operations with unknown outcome that this move applies. Each element is an index into `Search.#unknowns`, which
   * groups identical operations.
   */
  readonly classes: readonly number[]
  readonly after: KeyState
}

interface Frame {
  readonly state: KeyState
  moves: Move[]
  next: number
  /** Whether `moves` already includes the moves that begin with operations of unknown outcome. */
  widened: boolean
}

/**
 * A group of operations with unknown outcome and identical input. They are interchangeable, so the search uses them in
 * the order of their calls.
 */
interface UnknownClass {
  readonly operations: readonly HistoryOperation[]
  used: number
}

class Search {
  /** Answered operations, in the order of their calls. */
  readonly #definite: readonly HistoryOperation[]
  readonly #unknowns: UnknownClass[] = []
  readonly #done: Uint8Array
  #doneCount = 0
  /** The index of the first answered operation that has not been linearized yet. */
  #frontier = 0
  readonly #seen = new Set<string>()
  readonly #stepsMax: number
  steps = 0

  constructor(operations: readonly HistoryOperation[], stepsMax: number) {
    const sorted = [...operations].sort((a, b) => a.call - b.call)
    this.#definite = sorted.filter((operation) => operation.outcome === 'ok')
    this.#done = new Uint8Array(this.#definite.length)
    this.#stepsMax = stepsMax
    const classes = new Map<string, HistoryOperation[]>()
    for (const operation of sorted) {
      if (operation.outcome !== 'unknown' || operation.op === 'get') continue
      const name = `${operation.op} ${JSON.stringify(operation.input)}`
      classes.getOrInsert(name, []).push(operation)
    }
    for (const same of classes.values()) this.#unknowns.push({ operations: same, used: 0 })
  }

  run(): Verdict {
    const frames: Frame[] = [this.#frame(EMPTY_KEY)]
    const path: Move[] = []
    for (;;) {
      if (this.#doneCount === this.#definite.length) return 'linearizable'
      if (this.steps > this.#stepsMax) return 'undecided'
      const frame = frames.at(-1)
      if (frame === undefined) return 'violation'
      const move = this.#nextMove(frame)
      if (move === undefined) {
        frames.pop()
        const last = path.pop()
        if (last !== undefined) this.#undo(last)
        continue
      }
      this.#apply(move)
      const name = this.#configuration(move.after)
      if (this.#seen.has(name)) {
        this.#undo(move)
        continue
      }
      this.#seen.add(name)
      path.push(move)
      frames.push(this.#frame(move.after))
    }
  }

  #frame(state: KeyState): Frame {
    const moves: Move[] = []
    for (const definite of this.#candidates()) {
      this.steps++
      const after = step(state, this.#definite[definite] as HistoryOperation)
      if (after === undefined) continue
      const move = { definite, classes: [], after }
      // If an operation is valid in this state and leaves the state unchanged, no alternatives are tried. Placing such
      // an operation first cannot make any other operation invalid.
      if (after === state) return { state, moves: [move], next: 0, widened: true }
      moves.push(move)
    }
    return { state, moves, next: 0, widened: false }
  }

  #nextMove(frame: Frame): Move | undefined {
    if (frame.next === frame.moves.length && !frame.widened) {
      frame.widened = true
      frame.next = 0
      frame.moves = this.#movesWithUnknowns(frame.state)
    }
    return frame.moves[frame.next++]
  }

  /**
   * Returns the operations that can be linearized next, which are the remaining operations called before the earliest
   * remaining return.
   */
  #candidates(): number[] {
    const found: number[] = []
    let firstReturn = Number.POSITIVE_INFINITY
    for (let i = this.#frontier; i < this.#definite.length; i++) {
      if (this.#done[i] === 1) continue
      const { call, return: returned } = this.#definite[i] as HistoryOperation
      if (call > firstReturn) break
      if (returned !== null && returned < firstReturn) firstReturn = returned
      found.push(i)
    }
    return found
  }

  /**
   * Returns the moves for answered operations whose results are impossible in `state`, but become possible if some
   * operations with unknown outcome take effect first.
   */
  #movesWithUnknowns(state: KeyState): Move[] {
    const moves: Move[] = []
    const candidates = this.#candidates()
    const lost = candidates.filter((i) => step(state, this.#definite[i] as HistoryOperation) === undefined)
    if (lost.length === 0) return moves
    let untilCall = Number.POSITIVE_INFINITY
    for (const i of candidates) untilCall = Math.min(untilCall, this.#definite[i]?.return ?? untilCall)
    // Search breadth first, to find the shortest sequences of operations with unknown outcome. Each operation can be
    // used only once, and may still be needed later.
    let chains: { classes: readonly number[]; state: KeyState }[] = [{ classes: [], state }]
    const reached = new Set<string>()
    while (chains.length > 0) {
      const longer: typeof chains = []
      for (const chain of chains) {
        for (const [index, unknown] of this.#unknowns.entries()) {
          const used = unknown.used + count(chain.classes, index)
          const operation = unknown.operations[used]
          if (operation === undefined || operation.call > untilCall) continue
          // An unconditional write is tried only at the start of a chain, because it erases the effect of all earlier
          // operations.
          if (chain.classes.length > 0 && overwrites(operation)) continue
          this.steps++
          if (this.steps > this.#stepsMax) return moves
          const after = step(chain.state, operation)
          if (after === undefined || after === chain.state) continue
          const classes = [...chain.classes, index]
          const name = `${[...classes].sort().join()} ${stateText(after)}`
          if (reached.has(name)) continue
          reached.add(name)
          longer.push({ classes, state: after })
          for (const definite of lost) {
            this.steps++
            const end = step(after, this.#definite[definite] as HistoryOperation)
            if (end !== undefined) moves.push({ definite, classes, after: end })
          }
        }
      }
      chains = longer
    }
    return moves
  }

  #apply(move: Move): void {
    this.#done[move.definite] = 1
    this.#doneCount++
    while (this.#done[this.#frontier] === 1) this.#frontier++
    for (const index of move.classes) (this.#unknowns[index] as UnknownClass).used++
  }

  #undo(move: Move): void {
    this.#done[move.definite] = 0
    this.#doneCount--
    this.#frontier = Math.min(this.#frontier, move.definite)
    for (const index of move.classes) (this.#unknowns[index] as UnknownClass).used--
  }

  /** Returns the key for `#seen`, which encodes the operations linearized so far and the resulting state. */
  #configuration(state: KeyState): string {
    let name = `${this.#frontier}`
    let counted = this.#frontier
    for (let i = this.#frontier; counted < this.#doneCount; i++) {
      if (this.#done[i] === 0) continue
      counted++
      name += `,${i}`
    }
    for (const [index, { used }] of this.#unknowns.entries()) if (used > 0) name += `;${index}*${used}`
    return `${name} ${stateText(state)}`
  }
}

/** Returns whether the operation's resulting state is independent of the previous state. */
function overwrites({ op, input }: HistoryOperation): boolean {
  if (op === 'set') return input.when === undefined
  return op === 'delete' && input.version === undefined
}

function count(list: readonly number[], value: number): number {
  let found = 0
  for (const one of list) if (one === value) found++
  return found
}

/** Finds the first return after which the history is not linearizable, and the operations around it. */
function explain(key: string, operations: readonly HistoryOperation[], stepsMax: number): Violation {
  const answered = operations
    .filter((operation) => operation.outcome === 'ok')
    .sort((a, b) => (a.return ?? 0) - (b.return ?? 0))
  let low = 0
  let high = answered.length - 1
  while (low < high) {
    const middle = (low + high) >> 1
    const prefix = historyAsOf(operations, answered[middle]?.return ?? 0)
    if (new Search(prefix, stepsMax).run() === 'violation') high = middle
    else low = middle + 1
  }
  const operation = answered[low] as HistoryOperation
  const end = operation.return ?? Number.POSITIVE_INFINITY
  const beside = operations.filter(
    (other) =>
      other.outcome !== 'fail' &&
      other.call <= end &&
      (other.outcome === 'unknown' || (other.return ?? 0) >= operation.call),
  )
  const before = answered.filter((other) => (other.return ?? 0) < operation.call).slice(-BEFORE_SHOWN)
  const around = [...new Set([...before, ...beside])].sort((a, b) => a.call - b.call)
  return { key, operation, around }
}

/** The history as of `time`: operations that had not returned by then have an unknown outcome. */
function historyAsOf(operations: readonly HistoryOperation[], time: number): HistoryOperation[] {
  const seen: HistoryOperation[] = []
  for (const operation of operations) {
    if (operation.call > time) continue
    if (operation.outcome === 'ok' && (operation.return ?? 0) > time)
      seen.push({ ...operation, outcome: 'unknown', output: {}, return: null })
    else seen.push(operation)
  }
  return seen
}
