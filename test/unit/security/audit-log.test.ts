/** Tests `AuditLog` on virtual time, with a disk that the test controls. */

import { beforeEach, describe, expect, it } from 'vitest'
import type { AuditEntry } from '../../../src/security/audit.ts'
import { type AuditRecord, type ChainEnd, hashOf, parseLine } from '../../../src/security/audit-chain.ts'
import { AuditLog, WAITING_LENGTH_MAX } from '../../../src/security/audit-log.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { MemoryAudit } from './memory-audit.ts'

const dropped = (region: string): AuditEntry => ({
  action: 'region.dropped',
  outcome: 'done',
  details: { region },
})
const refused = (address: string, details: Record<string, unknown> = {}): AuditEntry => ({
  action: 'client.connected',
  outcome: 'refused',
  address,
  details: { code: 'UNAUTHENTICATED', ...details },
})

describe('an audit log', () => {
  let time: VirtualTime
  let medium: MemoryAudit
  let log: AuditLog
  let lost: number
  let said: string[]
  let reached: ChainEnd[]

  const start = (): void => {
    log = new AuditLog('node1', {
      clock: time,
      scheduler: time,
      medium,
      reports: {
        recorded: () => {},
        lost: (entries) => {
          lost += entries
        },
        failed: (reason) => said.push(`failed: ${reason}`),
        recovered: () => said.push('recovered'),
        reached: (end) => reached.push(end),
      },
    })
  }
  const records = (): AuditRecord[] => medium.lines.map((line) => parseLine(line) as AuditRecord)

  beforeEach(() => {
    time = new VirtualTime()
    medium = new MemoryAudit()
    lost = 0
    said = []
    reached = []
    start()
  })

  it('stores the hash of the previous entry in each entry', async () => {
    for (const region of ['a', 'b', 'c']) {
      log.record(dropped(region))
      await time.advance(10)
    }
    expect(records().map(({ sequence, node, details }) => [sequence, node, details?.['region']])).toEqual([
      [1, 'node1', 'a'],
      [2, 'node1', 'b'],
      [3, 'node1', 'c'],
    ])
    const [first = '', second = ''] = medium.lines
    expect(records().map(({ previous }) => previous)).toEqual(['', hashOf(first), hashOf(second)])
  })

  it('continues the hash chain after a restart, and records that it repaired the file', async () => {
    medium = new MemoryAudit({ sequence: 7, hash: 'abc' })
    medium.opened = { ...medium.opened, removedBytes: 12 }
    start()
    log.record(dropped('a'))
    await time.advance(10)
    expect(records()).toMatchObject([
      { sequence: 8, previous: 'abc', action: 'audit.mended', details: { bytes: 12 } },
      { sequence: 9, action: 'region.dropped' },
    ])
  })

  it('writes the entries that arrive during a write as one batch', async () => {
    medium.isHanging = true
    log.record(dropped('first'))
    await time.advance(10)
    for (let i = 0; i < 100; i++) log.record(dropped(`region${i}`))
    medium.release()
    await time.advance(10)
    expect(medium.writes).toBe(2)
    expect(records()).toHaveLength(101)
  })

  it('writes all entries once a full disk has room again, and reports the failure and the recovery', async () => {
    medium.error = 'no space left on device'
    log.record(dropped('a'))
    await time.advance(5000)
    log.record(dropped('b'))
    await time.advance(5000)
    expect(medium.text).toBe('')
    expect(said).toEqual(['failed: no space left on device'])
    medium.error = undefined
    await time.advance(2000)
    expect(records().map(({ details }) => details?.['region'])).toEqual(['a', 'b'])
    expect(said).toEqual(['failed: no space left on device', 'recovered'])
    expect(lost).toBe(0)
  })

  it('replaces lost entries with one `audit.missing` entry that states their number', async () => {
    medium.isHanging = true
    const region = 'x'.repeat(900)
    let recorded = 0
    while (lost < 5) {
      log.record(dropped(region))
      recorded++
    }
    await time.advance(6000)
    expect(said).toEqual(['failed: the disk does not answer'])
    medium.release()
    await time.advance(1000)
    log.record(dropped('after'))
    await time.advance(1000)
    const [missing, after] = records().slice(-2)
    expect(missing).toMatchObject({ action: 'audit.missing', outcome: 'failed', details: { entries: 5 } })
    expect(after).toMatchObject({ details: { region: 'after' } })
    expect(records()).toHaveLength(recorded - 5 + 2)
    expect(recorded * 900).toBeLessThan(1.2 * WAITING_LENGTH_MAX)
  })

  it('records the first refused request at once, and only counts its repetitions', async () => {
    for (let port = 1; port <= 10_000; port++)
      log.record(refused(`10.0.0.9:${port}`, { reason: `no. ${port}` }))
    await time.advance(1000)
    expect(records()).toHaveLength(1)
    await time.advance(70_000)
    expect(records()).toHaveLength(2)
    expect(records()[1]).toMatchObject({
      action: 'client.connected',
      outcome: 'refused',
      address: '10.0.0.9',
      details: { code: 'UNAUTHENTICATED', repeated: 9999 },
    })
  })

  it('writes few entries even if many different requests are refused', async () => {
    for (let minute = 0; minute < 60; minute++) {
      for (let i = 0; i < 500; i++) {
        log.record(refused(`10.${minute}.${i % 250}.1:1`, { node: `name${i}` }))
        log.record(refused('10.0.0.1:1', { node: `name${minute}-${i}` }))
      }
      await time.advance(60_000)
    }
    const count = records().length
    expect(count).toBeLessThan(1000)
    const repeated = records().map(({ details }) => Number(details?.['repeated'] ?? 1))
    await log.close(1000)
    const rest = records()
      .slice(count)
      .map(({ details }) => Number(details?.['repeated'] ?? 1))
    expect([...repeated, ...rest].reduce((sum, one) => sum + one, 0)).toBe(60_000)
  })

  it("records the first 20 repetitions of a client's action individually, and only counts the rest", async () => {
    for (let i = 0; i < 1000; i++)
      log.record({ action: 'lock.broken', outcome: 'done', address: '10.0.0.9:1', details: { key: `k${i}` } })
    await time.advance(70_000)
    expect(records()).toHaveLength(21)
    expect(records()[19]).toMatchObject({ details: { key: 'k19' } })
    expect(records()[20]).toMatchObject({ action: 'lock.broken', details: { repeated: 980 } })
  })

  it('records a refusal from a new address in full, even while another address floods the log', async () => {
    for (let i = 0; i < 1000; i++) log.record(refused('10.0.0.9:1', { node: `name${i}` }))
    log.record(refused('10.0.0.7:1', { node: 'node3', reason: 'its certificate ended' }))
    await time.advance(1000)
    expect(records().at(-1)).toMatchObject({
      address: '10.0.0.7:1',
      details: { node: 'node3', reason: 'its certificate ended' },
    })
  })

  it('escapes user-supplied text to one line, and limits its length', async () => {
    const name = 'a\u001b[2J\u009b\u2028\u202e\n{"sequence":9}'
    log.record({
      action: 'region.created',
      outcome: 'failed',
      caller: { name, roles: [name], proof: 'token' },
      address: name,
      details: {
        name,
        long: 'x'.repeat(1_000_000),
        many: Array.from({ length: 1000 }, () => 'y'.repeat(1000)),
      },
    })
    await time.advance(10)
    expect(medium.lines).toHaveLength(1)
    expect(medium.text).not.toMatch(/(?!\n)[\p{Cc}\u2028\u2029\u202a-\u202e]/u)
    expect(medium.text.length).toBeLessThan(20_000)
    expect(records()[0]).toMatchObject({ caller: { name, roles: [name] }, address: name })
  })

  it('writes `audit.missing` in place of an entry that cannot be serialized', async () => {
    const details = {
      get region(): string {
        throw new Error('no')
      },
    }
    log.record({ action: 'region.dropped', outcome: 'done', details })
    log.record(dropped('b'))
    await time.advance(10)
    expect(records().map(({ action }) => action)).toEqual(['audit.missing', 'region.dropped'])
  })

  it('writes all entries before it closes, and reports the last hash', async () => {
    log.record(refused('10.0.0.9:1'))
    log.record(refused('10.0.0.9:2'))
    log.record(dropped('a'))
    await log.close(1000)
    log.record(dropped('late'))
    await time.advance(1000)
    expect(records().map(({ action }) => action)).toEqual([
      'client.connected',
      'region.dropped',
      'client.connected',
    ])
    expect(reached.at(-1)).toEqual({ sequence: 3, hash: hashOf(medium.lines[2] ?? '') })
    expect(medium.isClosed).toBe(true)
  })

  it('closes in time even if the disk hangs, and counts the lost entries', async () => {
    medium.isHanging = true
    log.record(dropped('a'))
    log.record(dropped('b'))
    let isClosed = false
    const closing = log.close(1000).then(() => {
      isClosed = true
    })
    await time.advance(999)
    expect(isClosed).toBe(false)
    await time.advance(2)
    expect(isClosed).toBe(true)
    await closing
    expect(lost).toBe(2)
  })
})
