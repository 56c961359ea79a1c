/**
 * Checks that no read returns a value whose replacement or removal was acknowledged before the read began. Unlike
 * linearizability, this must hold across losses of data too, because a miss is always allowed.
 *
 * Each value of a key must have been written by one operation only. Counters are therefore skipped.
 */

import { type HistoryOperation, historyLine } from '../../../src/testing/history.ts'

/** Describes the first outdated read of each key. */
export function outdatedReads(history: readonly HistoryOperation[]): string[] {
  return [...Map.groupBy(history, ({ key }) => key).values()].flatMap((operations) => {
    if (operations.some(({ op }) => op === 'increment')) return []
    const answered = operations.filter(({ outcome }) => outcome === 'ok')
    const changes = answered.filter(isChange)
    for (const read of answered) {
      const value = read.output.value ?? read.output.found ?? undefined
      // A write whose outcome is unknown may take effect at any time, so nothing certainly replaces its value.
      const write = value === undefined ? undefined : changes.find(({ input }) => input.value === value)
      const change = write && changes.find((one) => precedes(write, one) && precedes(one, read))
      if (change !== undefined) return `an outdated read: ${historyLine(read)} after ${historyLine(change)}`
    }
    return []
  })
}

/** Whether the key has no earlier value after this operation. */
function isChange({ op, input, output }: HistoryOperation): boolean {
  if (op === 'delete') return input.version === undefined || output.existed === true
  return (op === 'set' || op === 'cas') && output.applied !== false
}

function precedes(first: HistoryOperation, second: HistoryOperation): boolean {
  return first.return !== null && first.return < second.call
}
