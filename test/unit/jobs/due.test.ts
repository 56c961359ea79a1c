/**
 * Tests which scheduled times of a job are run and which count as missed. Each time must be handled exactly once,
 * however the clock advances.
 */

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { COUNT_MAX, NOBODY_UP, nextDue, STILL_RUNNING } from '../../../src/jobs/due.ts'
import { parseSchedule } from '../../../src/jobs/schedule.ts'
import type { JobRecord } from '../../../src/topology/jobs.ts'
import { sized } from '../../support/runner/test-size.ts'

const START = Date.parse('2026-03-01T00:00:00Z')
const MINUTE = 60_000
const schedule = parseSchedule('* * * * *')
const job = (accountedMs: number, busyUntilMs = 0, startWithinMs = 10 * MINUTE): JobRecord => ({
  name: 'backup',
  kind: 'backup',
  schedule: '* * * * *',
  timeZone: 'UTC',
  timeLimitMs: 1000,
  startWithinMs,
  spec: '{}',
  accountedMs,
  busyUntilMs,
  doneCount: 0,
  failedCount: 0,
  missedCount: 0,
})

describe('nextDue', () => {
  it('waits for the next scheduled time', () => {
    expect(nextDue(job(START), schedule, START + 59_999)).toEqual({ kind: 'wait', untilMs: START + MINUTE })
  })

  it('starts a run that is due, even if it is late', () => {
    const run = { kind: 'run', atMs: START + MINUTE }
    expect(nextDue(job(START), schedule, START + MINUTE)).toEqual(run)
    expect(nextDue(job(START), schedule, START + 2 * MINUTE - 1)).toEqual(run)
  })

  it('reports all overdue runs except the newest as missed after a downtime', () => {
    const due = nextDue(job(START), schedule, START + 5 * MINUTE + 1)
    expect(due).toEqual({
      kind: 'missed',
      fromMs: START + MINUTE,
      toMs: START + 4 * MINUTE,
      count: 4,
      reason: NOBODY_UP,
    })
  })

  it('reports even the newest run as missed if it is more than `startWithinMs` late', () => {
    const due = nextDue(job(START, 0, 1000), schedule, START + 5 * MINUTE + 2000)
    expect(due).toMatchObject({ kind: 'missed', toMs: START + 5 * MINUTE, count: 5 })
  })

  it('reports a run as missed if it became due while the previous run was still in progress', () => {
    const due = nextDue(job(START + MINUTE, START + 3 * MINUTE + 5), schedule, START + 3 * MINUTE + 10)
    expect(due).toEqual({
      kind: 'missed',
      fromMs: START + 2 * MINUTE,
      toMs: START + 3 * MINUTE,
      count: 2,
      reason: STILL_RUNNING,
    })
  })

  it('stops counting missed runs at `COUNT_MAX`', () => {
    const due = nextDue(job(START), schedule, START + 1_000_000 * MINUTE)
    expect(due).toMatchObject({ kind: 'missed', count: COUNT_MAX, toMs: START + 999_999 * MINUTE })
  })

  it('handles each scheduled time exactly once and in order, however irregularly `nextDue` is called', async () => {
    const steps = fc.array(
      fc.record({
        waitMs: fc.integer({ min: 0, max: 20 * MINUTE }),
        runMs: fc.integer({ min: 0, max: 5 * MINUTE }),
      }),
      { maxLength: 30 },
    )
    await fc.assert(
      fc.property(steps, fc.integer({ min: 0, max: 20 * MINUTE }), (list, startWithinMs) => {
        let record = job(START, 0, startWithinMs)
        let nowMs = START
        const dealt: number[] = []
        for (const { waitMs, runMs } of list) {
          nowMs += waitMs
          for (;;) {
            const due = nextDue(record, schedule, nowMs)
            if (due.kind === 'wait') break
            if (due.kind === 'run') {
              expect(nowMs - due.atMs).toBeLessThanOrEqual(startWithinMs)
              dealt.push(due.atMs)
              nowMs += runMs
              record = { ...record, accountedMs: due.atMs, busyUntilMs: nowMs }
              continue
            }
            expect(due.toMs).toBeLessThanOrEqual(nowMs)
            for (let at = due.fromMs; at <= due.toMs; at += MINUTE) dealt.push(at)
            record = { ...record, accountedMs: due.toMs }
          }
        }
        const expected: number[] = []
        for (let at = START + MINUTE; at <= nowMs; at += MINUTE) expected.push(at)
        expect(dealt).toEqual(expected)
      }),
      { numRuns: sized(20, 100) },
    )
  })
})
