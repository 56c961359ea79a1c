/**
 * Histories: the operations that clients called and their results, as lines of JSON that other checkers can read too:
 *
 *     {"process":3,"key":"k1","op":"cas","input":{…},"output":{…},"call":1200,"return":3400,"outcome":"ok"}
 *
 * `call` and `return` are nanoseconds on one clock; `return` is null if there was no answer. Outcomes:
 *
 * - `ok`: answered, with the result in `output`. A failed condition is an answer: `{"applied":false,…}`.
 * - `fail`: the operation certainly had no effect, and returned no information.
 * - `unknown`: the operation may have taken effect, may take effect at any time after its call, or never.
 *
 * Values are JSON; `null` means "no entry". Versions are strings, `"epoch.sequence"`. Inputs and outputs:
 *
 * | op        | input                                             | output                                   |
 * |-----------|---------------------------------------------------|------------------------------------------|
 * | get       | {}                                                | value, version?                          |
 * | set       | value, when? ("absent" or "present")              | version?, applied?, found?, foundVersion? |
 * | cas       | value, and version or expected                    | applied, version?, found?, foundVersion? |
 * | delete    | version?                                          | existed (with version: it matched), value? |
 * | increment | by                                                | value                                    |
 * | lock      | owner                                             | applied, token?                          |
 * | unlock    | owner                                             | applied                                  |
 */

import * as is from '../kernel/shapes.ts'

export type HistoryValue = string | number | boolean | null

export type HistoryOp = 'get' | 'set' | 'cas' | 'delete' | 'increment' | 'lock' | 'unlock'

export type HistoryOutcome = 'ok' | 'fail' | 'unknown'

export interface HistoryInput {
  readonly value?: HistoryValue
  readonly when?: 'absent' | 'present'
  readonly expected?: HistoryValue
  readonly version?: string
  readonly by?: number
  readonly owner?: string
}

export interface HistoryOutput {
  readonly value?: HistoryValue
  readonly version?: string
  readonly applied?: boolean
  readonly existed?: boolean
  /** The value that the entry had when a condition failed. The field is absent if that value was not reported. */
  readonly found?: HistoryValue
  readonly foundVersion?: string
  /**
   * The fencing token of an acquired lock, which must exceed all earlier tokens. Use a string of digits for a token of
   * arbitrary size.
   */
  readonly token?: number | string
}

export interface HistoryOperation {
  readonly process: number
  readonly key: string
  readonly op: HistoryOp
  readonly input: HistoryInput
  readonly output: HistoryOutput
  /** The time of the call, in nanoseconds. */
  readonly call: number
  readonly return: number | null
  readonly outcome: HistoryOutcome
}

const OPS: ReadonlySet<string> = new Set<HistoryOp>([
  'get',
  'set',
  'cas',
  'delete',
  'increment',
  'lock',
  'unlock',
])
const OUTCOMES: ReadonlySet<string> = new Set<HistoryOutcome>(['ok', 'fail', 'unknown'])

/** Formats one operation as a JSON line without a line feed, with the properties in the documented order. */
export function historyLine(operation: HistoryOperation): string {
  const { process, key, op, input, output, call, outcome } = operation
  return JSON.stringify({ process, key, op, input, output, call, return: operation.return, outcome })
}

/**
 * Parses a history; skips empty lines.
 * @throws Error naming the first invalid line.
 */
export function parseHistory(text: string): HistoryOperation[] {
  const operations: HistoryOperation[] = []
  text.split('\n').forEach((line, index) => {
    if (line.trim() === '') return
    const problem = (what: string): Error => new Error(`line ${index + 1} of the history: ${what}`)
    let parsed: unknown
    try {
      parsed = JSON.parse(line)
    } catch {
      throw problem('not JSON')
    }
    const wrong = wrongMember(parsed)
    if (wrong !== undefined) throw problem(wrong)
    operations.push(parsed as HistoryOperation)
  })
  return operations
}

/** Records operations: call `begin` at the call, then one of `ok`, `fail` and `unknown` when the operation ends. */
export class HistoryRecorder {
  readonly operations: HistoryOperation[] = []
  readonly #nowNs: () => number
  readonly #written: ((operation: HistoryOperation) => void) | undefined
  readonly #open = new Set<OpenOperation>()

  /**
   * @param written receives each operation when it has ended, for example to append it to a file. If this is given, the
   * recorder does not collect the operations in `operations`.
   */
  constructor(nowNs: () => number, written?: (operation: HistoryOperation) => void) {
    this.#nowNs = nowNs
    this.#written = written
  }

  /**
   * Records the start of an operation.
   * @param callNs the time of the call, if the operation began earlier than now
   */
  begin(
    process: number,
    key: string,
    op: HistoryOp,
    input: HistoryInput = {},
    callNs: number = this.#nowNs(),
  ): OpenOperation {
    const open = new OpenOperation(
      { process, key, op, input, call: Math.round(callNs) },
      (self, outcome, output) => {
        if (!this.#open.delete(self)) return
        const returned = Math.round(this.#nowNs())
        this.#add({ ...self.start, output, return: returned, outcome })
      },
    )
    this.#open.add(open)
    return open
  }

  /** The number of operations that have not ended. */
  get pending(): number {
    return this.#open.size
  }

  /** Ends the recording. Operations without an answer become `unknown`. */
  close(): void {
    for (const { start } of this.#open) this.#add({ ...start, output: {}, return: null, outcome: 'unknown' })
    this.#open.clear()
  }

  #add(operation: HistoryOperation): void {
    if (this.#written === undefined) this.operations.push(operation)
    else this.#written(operation)
  }
}

type Start = Pick<HistoryOperation, 'process' | 'key' | 'op' | 'input' | 'call'>

export class OpenOperation {
  readonly start: Start
  readonly #end: (self: OpenOperation, outcome: HistoryOutcome, output: HistoryOutput) => void

  constructor(
    start: Start,
    end: (self: OpenOperation, outcome: HistoryOutcome, output: HistoryOutput) => void,
  ) {
    this.start = start
    this.#end = end
  }

  ok(output: HistoryOutput = {}): void {
    this.#end(this, 'ok', output)
  }

  fail(): void {
    this.#end(this, 'fail', {})
  }

  unknown(): void {
    this.#end(this, 'unknown', {})
  }
}

function wrongMember(parsed: unknown): string | undefined {
  if (!is.object(parsed)) return 'not an object'
  const { process, key, op, input, output, call, outcome } = parsed
  const returned = parsed['return']
  if (!Number.isSafeInteger(process)) return 'process must be an integer'
  if (typeof key !== 'string') return 'key must be a string'
  if (typeof op !== 'string' || !OPS.has(op)) return `op must be one of ${[...OPS].join(', ')}`
  if (!is.object(input)) return 'input must be an object'
  if (!is.object(output)) return 'output must be an object'
  if (typeof call !== 'number') return 'call must be a number of nanoseconds'
  if (returned !== null && (typeof returned !== 'number' || returned < call))
    return 'return must be null or a number of nanoseconds not before call'
  if (typeof outcome !== 'string' || !OUTCOMES.has(outcome)) return 'outcome must be ok, fail or unknown'
  if (outcome === 'ok' && returned === null) return 'an operation that was answered needs a return'
  return undefined
}
