/** Checks that the history of operations that a chaos run has recorded is linearizable, including its reads. */

import type { HistoryOperation } from '../../../src/testing/history.ts'
import {
  checkLinearizability,
  describeViolation,
  type Verdict,
} from '../../../src/testing/linearizability.ts'

export interface HistoryVerdict {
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

export function judge(history: readonly HistoryOperation[]): HistoryVerdict {
  const report = checkLinearizability(history)
  return {
    verdict: report.verdict,
    operations: report.operations,
    keys: report.keys,
    steps: report.steps,
    undecided: report.undecided,
    violations: report.violations.slice(0, SHOWN).map(describeViolation),
    staleReads: report.violations.filter(({ operation }) => operation.op === 'get').length,
  }
}
