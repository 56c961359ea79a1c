import { describe, expect, it } from 'vitest'
import type { HistoryOperation } from '../../../src/testing/history.ts'
import { judge } from '../../chaos/report/verdict.ts'

type Short = Pick<HistoryOperation, 'op' | 'input' | 'output'> & { readonly at: number }

function history(...short: readonly Short[]): HistoryOperation[] {
  return short.map(({ at, ...rest }, process) => ({
    process,
    key: 'k',
    ...rest,
    call: at,
    return: at + 5,
    outcome: 'ok',
  }))
}

const stale = history(
  { op: 'set', input: { value: 'a' }, output: {}, at: 0 },
  { op: 'set', input: { value: 'b' }, output: {}, at: 10 },
  { op: 'get', input: {}, output: { value: 'a' }, at: 20 },
)

describe('the consistency check of an operation history', () => {
  it('counts a read of an overwritten value as a violation', () => {
    expect(judge(stale)).toMatchObject({ verdict: 'violation', staleReads: 1 })
  })

  it('reports a violation when a read returns a value that no client had written yet', () => {
    const invented = history(
      { op: 'set', input: { value: 'a' }, output: {}, at: 0 },
      { op: 'get', input: {}, output: { value: 'z' }, at: 20 },
    )
    expect(judge(invented).verdict).toBe('violation')
    const early = history(
      { op: 'get', input: {}, output: { value: 'a' }, at: 0 },
      { op: 'set', input: { value: 'a' }, output: {}, at: 20 },
    )
    expect(judge(early).verdict).toBe('violation')
  })

  it('requires writes to be linearizable', () => {
    const twice = history(
      { op: 'set', input: { value: 'a', when: 'absent' }, output: { applied: true }, at: 0 },
      { op: 'set', input: { value: 'b', when: 'absent' }, output: { applied: true }, at: 10 },
    )
    expect(judge(twice).verdict).toBe('violation')
  })
})
