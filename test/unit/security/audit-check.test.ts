import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { bodyOf, CHAIN_START, type ChainEnd, hashOf, lineAfter } from '../../../src/security/audit-chain.ts'
import { AuditCheck, type AuditVerdict } from '../../../src/security/audit-check.ts'

/** Returns the lines of an audit log with a valid hash chain. Each of the `count` entries records a dropped region. */
function chain(count: number, from: ChainEnd = CHAIN_START): string[] {
  const lines: string[] = []
  let end = from
  for (let i = 0; i < count; i++) {
    const entry = { action: 'region.dropped', outcome: 'done', details: { region: `region${i}` } } as const
    const line = lineAfter(end, bodyOf(entry, 'node1', 1000 * end.sequence))
    lines.push(line)
    end = { sequence: end.sequence + 1, hash: hashOf(line) }
  }
  return lines
}

function checked(lines: readonly string[], last?: string): AuditVerdict {
  const check = new AuditCheck(last)
  for (const [i, line] of lines.entries()) check.add(Buffer.from(line), `file:${i + 1}`)
  return check.verdict
}

describe('the check of an audit log', () => {
  it('accepts an intact chain, even if its oldest files are gone', () => {
    const lines = chain(10)
    const last = hashOf(lines[9] ?? '')
    expect(checked(lines)).toMatchObject({
      whole: true,
      entries: 10,
      first: 1,
      end: { sequence: 10, hash: last },
    })
    expect(checked(lines.slice(4))).toMatchObject({ whole: true, entries: 6, first: 5 })
  })

  it('reports a modified entry with its sequence number and time range', () => {
    const lines = chain(10)
    lines[3] = lines[3]?.replace('region3', 'region4') ?? ''
    const { whole, findings } = checked(lines)
    expect(whole).toBe(false)
    expect(findings).toEqual([
      {
        place: 'file:5',
        kind: 'changed',
        first: 4,
        last: 4,
        since: '1970-01-01T00:00:03.000Z',
        until: '1970-01-01T00:00:04.000Z',
      },
    ])
  })

  it('names the entries that are missing', () => {
    const lines = chain(10)
    lines.splice(3, 2)
    expect(checked(lines).findings).toMatchObject([{ kind: 'missing', first: 4, last: 5 }])
  })

  it('detects a modified, removed, repeated or swapped line, unless it is the last line', async () => {
    const lines = chain(8)
    const line = fc.integer({ min: 1, max: lines.length - 2 })
    await fc.assert(
      fc.property(
        line,
        fc.nat(),
        fc.constantFrom('change', 'remove', 'repeat', 'swap'),
        (at, where, what) => {
          const others = [...lines]
          const text = lines[at] ?? ''
          const index = where % text.length
          const other = text[index] === 'x' ? 'y' : 'x'
          if (what === 'change') others[at] = text.slice(0, index) + other + text.slice(index + 1)
          else if (what === 'remove') others.splice(at, 1)
          else if (what === 'repeat') others.splice(at, 0, text)
          else others.splice(at, 2, lines[at + 1] ?? '', text)
          return !checked(others).whole
        },
      ),
    )
  })

  it('detects a rewritten or truncated log by comparing it with an externally stored hash', () => {
    const lines = chain(10)
    const kept = hashOf(lines[6] ?? '')
    expect(checked(lines, kept).proven).toBe(7)
    expect(checked(lines.slice(0, 6), kept)).toMatchObject({ whole: true, proven: undefined })
    const anew = chain(10, { sequence: 0, hash: 'x' })
    expect(checked(anew, kept).proven).toBe(undefined)
  })

  it('reports an incomplete line only if more lines follow', () => {
    const [first = '', second = ''] = chain(2)
    const check = new AuditCheck()
    check.add(Buffer.from(first), 'file:1')
    check.add(Buffer.from('{"seq'), 'file:2', false)
    expect(check.verdict.whole).toBe(true)
    check.add(Buffer.from(second), 'other:1')
    expect(check.verdict.findings).toMatchObject([{ kind: 'incomplete', place: 'file:2' }])
  })

  it('sums the entries that the node has reported as lost', () => {
    const entry = { action: 'audit.missing', outcome: 'failed', details: { entries: 12 } } as const
    expect(checked([lineAfter(CHAIN_START, bodyOf(entry, 'node1', 0))]).lost).toBe(12)
  })
})
