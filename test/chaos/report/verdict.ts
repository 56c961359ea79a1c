/**
 * Checks the history of operations that a chaos run has recorded. With linearizable reads, the whole history must be
 * linearizable.
 *
 * Reads from the primary promise less: a primary may return a write that no quorum holds yet, and a primary that was
 * cut off may be stale. If the client supports only such reads, two weaker rules apply:
 * - The history must be linearizable when reads, and the current values reported by rejected conditional writes, are
 *   ignored.
 * - Each read must return either nothing or a value whose write began before the read ended.
 */

import type { HistoryOperation } from '../../../src/testing/history.ts'
import {
  checkLinearizability,
  describeViolation,
  type Verdict,
} from '../../../src/testing/linearizability.ts'
import type { ReadMode } from '../client/messages.ts'

export interface HistoryVerdict {
  readonly rule: string
  readonly verdict: Verdict
  readonly operations: number
  readonly keys: number
  readonly steps: number
  readonly undecided: readonly string[]
  readonly violations: readonly string[]
  /** The number of violations in which the offending operation is a read. */
  readonly staleReads: number
}

const SHOWN = 10

export function judge(history: readonly HistoryOperation[], read: ReadMode): HistoryVerdict {
  const whole = read === 'linearizable'
  const checked = whole ? history : history.filter((operation) => operation.op !== 'get').map(withoutFound)
  const report = checkLinearizability(checked)
  const violations = report.violations.map(describeViolation)
  const invented = whole ? [] : inventedReads(history)
  return {
    rule: whole
      ? 'all operations linearizable'
      : 'writes and conditions linearizable; primary reads give only values that were asked to be written',
    verdict: invented.length > 0 ? 'violation' : report.verdict,
    operations: report.operations,
    keys: report.keys,
    steps: report.steps,
    undecided: report.undecided,
    violations: [...violations, ...invented].slice(0, SHOWN),
    staleReads: report.violations.filter(({ operation }) => operation.op === 'get').length,
  }
}

function withoutFound(operation: HistoryOperation): HistoryOperation {
  if (operation.output.found === undefined) return operation
  const { found: _, foundVersion: __, ...output } = operation.output
  return { ...operation, output }
}

/**
 * Describes each read that returned a value which no client had tried to write. Reads of counters are skipped, because
 * this function does not know which sums the increments can produce.
 */
function inventedReads(history: readonly HistoryOperation[]): string[] {
  const asked = new Map<string, number>()
  for (const { op, key, input, call } of history) {
    if (op === 'set' || op === 'cas') asked.set(`${key} ${JSON.stringify(input.value)}`, call)
  }
  return history
    .filter(({ op, key, output, outcome, ...operation }) => {
      if (op !== 'get' || outcome !== 'ok' || typeof output.value !== 'string') return false
      const call = asked.get(`${key} ${JSON.stringify(output.value)}`)
      return call === undefined || call > (operation.return ?? Number.POSITIVE_INFINITY)
    })
    .map((operation) => `a read of a value that nobody had written: ${JSON.stringify(operation)}`)
}
