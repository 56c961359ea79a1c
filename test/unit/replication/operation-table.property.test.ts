import assert from 'node:assert/strict'
import { describe, expect, it } from 'vitest'
import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import {
  OperationTable,
  type SessionOutcomes,
  SLOT_BYTES,
} from '../../../src/replication/state/clients/operation-table.ts'
import { codeOf } from '../../support/clients/failures.ts'
import { sized } from '../../support/runner/test-size.ts'

describe('deduplicating the retries of a client session', () => {
  it.each(sized([1], [1, 2, 3, 4, 5, 6]))(
    'a node keeps the result of every write that the client may still retry (seed %i)',
    (seed) => {
      const random = new SeededRandom(seed)
      const windowMax = [64, 100, 1000, 4096, 10_000, 131_072][seed - 1] as number
      const table = new OperationTable({ windowMax })
      const outcomes = table.session(1, 2)
      outcomes.lastWriteMs = 0
      const model = new Map<
        number,
        { partition: number; sequence: number; number: number; payload: Uint8Array | undefined }
      >()
      let watermark = 0
      let next = 0
      let applied = 0
      for (let i = 0; i < 20_000; i++) {
        const dice = uniform(random)
        if (i % 16 === 0) table.sweep(0)
        if (dice < 0.1) {
          watermark = Math.max(watermark, integerBetween(random, watermark, Math.max(watermark, next)))
          if (uniform(random) < 0.05) watermark += integerBetween(random, 0, 3 * windowMax)
          next = Math.max(next, watermark)
          outcomes.advance(watermark)
          for (const counter of [...model.keys()]) if (counter < watermark) model.delete(counter)
          continue
        }
        // Chooses the write's counter: usually the next counter, but sometimes an earlier counter (a retry) or a much
        // higher counter.
        let counter = next
        if (dice < 0.5) counter = integerBetween(random, Math.max(0, watermark - 20), next + 5)
        else if (dice < 0.52) counter = next + integerBetween(random, 0, 2 * windowMax)
        const known = model.get(counter)
        assert.equal(outcomes.find(counter), known !== undefined)
        if (known !== undefined) {
          expect([
            outcomes.foundPartition,
            outcomes.foundSequence,
            outcomes.foundNumber,
            outcomes.foundPayload,
          ]).toEqual([known.partition, known.sequence, known.number, known.payload])
          continue
        }
        const admitted = codeOf(() => outcomes.admit(counter))
        const expected =
          counter < watermark ? 'STALE_OPERATION' : counter - watermark + 1 > windowMax ? 'OVERLOADED' : 'ok'
        assert.equal(admitted, expected)
        if (admitted !== 'ok') continue
        const outcome = {
          partition: counter % 7,
          sequence: ++applied,
          number: counter * 2,
          payload: uniform(random) < 0.1 ? new Uint8Array(3).fill(counter) : undefined,
        }
        outcomes.record(counter, outcome.partition, 1, outcome.sequence, outcome.number, outcome.payload)
        model.set(counter, outcome)
        next = Math.max(next, counter + 1)
      }
      expect(applied).toBeGreaterThan(1000)
      expect(outcomes.slots).toBeLessThanOrEqual(2 * windowMax)
      // Declares all writes finished, so that the client can no longer retry them. The table must then free the
      // payloads of their results.
      outcomes.advance(watermark + 10 * windowMax)
      expect(table.heldBytes).toBe(outcomes.slots * SLOT_BYTES)
    },
  )

  it('the first replicated write of an unknown session may have any counter', () => {
    const outcomes = new OperationTable({ windowMax: 1000 }).session(1, 1)
    for (const counter of [50_004, 50_000]) {
      outcomes.reserve(counter)
      outcomes.record(counter, 1, 1, 1, 0, undefined)
    }
    expect([outcomes.slots, outcomes.outcomesOf(1).length]).toEqual([8, 2])
    for (const counter of [48_004, 52_000])
      expect(codeOf(() => outcomes.reserve(counter))).toBe('PROTOCOL_ERROR')
  })

  it('a node accepts replicated writes somewhat beyond the window of write counters (`windowMax`)', () => {
    const outcomes = new OperationTable({ windowMax: 1000 }).session(1, 1)
    outcomes.advance(1)
    outcomes.reserve(1500)
    outcomes.record(1500, 1, 1, 1, 0, undefined)
    expect(outcomes.find(1500)).toBe(true)
    expect(codeOf(() => outcomes.admit(1001))).toBe('OVERLOADED')
    // A counter far beyond it shows that the watermark is outdated, and takes no more than a window of memory.
    outcomes.reserve(1e9)
    expect([outcomes.watermark, outcomes.slots]).toEqual([1e9 - 999, 1024])
  })
})

describe('OperationTable', () => {
  it('applies `sessionsMax` to its own clients, but accepts more sessions through replication', () => {
    const table = new OperationTable({ sessionsMax: 10 })
    // These are ten distinct sessions, although some of their ids have the same low 32 bits.
    for (let i = 0; i < 10; i++) table.admit(i % 3, i)
    expect(codeOf(() => table.admit(7, 7))).toBe('OVERLOADED')
    expect(table.open(7, 7)).toBeUndefined()
    expect(codeOf(() => table.admit(2, 5))).toBe('ok')
    expect(table.session(7, 7).low).toBe(7)
    expect(table.sessionCount).toBe(11)
    expect(table.admit(7, 7)).toBe(table.session(7, 7))
  })

  it('keeps capacity for other clients when one client address has used up the session or byte limit', () => {
    const table = new OperationTable({ sessionsMax: 32, bytesMax: 2200 * SLOT_BYTES })
    for (let i = 0; i < 32; i++) table.admit(i, 0, 'greedy')
    expect(codeOf(() => table.admit(99, 0, 'greedy'))).toBe('OVERLOADED')
    const other = table.admit(99, 0, 'other')
    for (const session of table.all()) session.record(0, 0, 1, 1, 0, undefined)
    expect(codeOf(() => table.admit(0, 0, 'greedy').admit(2000))).toBe('ok')
    expect(codeOf(() => table.admit(1, 0, 'greedy').admit(100))).toBe('OVERLOADED')
    expect(codeOf(() => other.admit(100))).toBe('ok')
    table.sweep(1e9)
    expect([table.sessionCount, table.heldBytes]).toEqual([0, 0])
    for (let i = 0; i < 32; i++) table.admit(i, 0, 'greedy')
  })

  it('refuses results beyond its byte limit, and frees the bytes when sessions expire', () => {
    const table = new OperationTable({ bytesMax: 64 * SLOT_BYTES * 20, idleMs: 1000 })
    const sessions: SessionOutcomes[] = []
    for (let i = 0; i < 10; i++) sessions.push(table.admit(i, i))
    for (const session of sessions) session.record(0, 0, 1, 1, 0, undefined)
    for (const session of sessions) session.admit(63)
    // A single client must not use up the remaining shared memory.
    expect(codeOf(() => sessions[0]?.admit(100_000))).toBe('OVERLOADED')
    expect(codeOf(() => sessions[0]?.admit(600))).toBe('OVERLOADED')
    expect(codeOf(() => sessions[0]?.admit(500))).toBe('ok')
    expect(table.heldBytes).toBe((64 * 9 + 512) * SLOT_BYTES)
    expect(codeOf(() => sessions[1]?.admit(500))).toBe('OVERLOADED')
    expect(codeOf(() => sessions[1]?.admit(63))).toBe('ok')
    for (const session of sessions.slice(2)) session.lastWriteMs = 2000
    table.sweep(2500)
    expect(table.sessionCount).toBe(8)
    expect(table.heldBytes).toBe(64 * SLOT_BYTES * 8)
    table.close()
    expect(table.heldBytes).toBe(0)
  })

  it('shrinks after a burst, and keeps the results that the client may still retry', () => {
    const table = new OperationTable()
    const session = table.admit(1, 1)
    for (let counter = 1; counter <= 1000; counter++) {
      session.admit(counter)
      session.record(counter, 0, 1, counter, 0, undefined)
    }
    session.advance(998)
    session.lastWriteMs = 0
    table.sweep(0)
    expect(table.heldBytes).toBe(64 * SLOT_BYTES)
    expect(session.outcomesOf(0).map(({ sequence }) => sequence)).toEqual([998, 999, 1000])
  })

  it('can forget the write results of one partition, and then store new results for that partition', () => {
    const table = new OperationTable()
    const session = table.admit(1, 1)
    session.record(1, 5, 1, 10, 0, new Uint8Array(3))
    session.record(2, 6, 1, 20, 0, undefined)
    table.forget(5)
    expect([session.find(1), session.find(2), session.outcomesOf(5)]).toEqual([false, true, []])
    session.record(1, 5, 2, 11, 0, undefined)
    expect([session.find(1), session.foundPartition, session.foundPayload]).toEqual([true, 5, undefined])
    expect(table.heldBytes).toBe(session.slots * SLOT_BYTES)
  })

  it('drops exactly the client sessions that have been idle for at least `idleMs`', () => {
    const table = new OperationTable({ idleMs: 100 })
    for (let i = 0; i < 50; i++) table.session(i % 5, i).lastWriteMs = i
    table.session(3, 48).record(1, 1, 1, 9, 0, undefined)
    table.sweep(120)
    expect(table.sessionCount).toBe(29)
    expect([...table.all()].every((one) => one.lastWriteMs > 20)).toBe(true)
    expect(table.session(3, 48).find(1)).toBe(true)
  })
})
