import { describe, expect, it } from 'vitest'
import { resultsOfMset } from '../../../../src/client/operations/mset-results.ts'
import { TableLocked } from '../../../../src/client/stores/table-store.ts'
import { sleep } from '../../../../src/kernel/timing/sleep.ts'
import { ADA, openTable } from './stored-table.ts'

const options = { flushInterval: 1000 }
const rowsOf = (prefix: string, count: number) =>
  Array.from({ length: count }, (_, i) => [`${prefix}${i}`, ADA] as const)

describe('write-behind rows that the database refuses', () => {
  it('a child row is marked as failed while its parent row is missing, and is stored once the parent exists', async () => {
    const { users, table, run, time, errors, records } = await openTable('behind', { options })
    table.refusesForNow = ({ key }) => key === 'child'
    await run(users.mset({ child: ADA, good: ADA }))
    await time.advance(1500)
    expect([table.rows.has('good'), errors]).toEqual([true, []])
    await time.advance(5000)
    expect(errors).toMatchObject([{ keys: ['child'] }])
    expect(await records('failed')).toMatchObject([{ reason: 'for now: the parent is missing' }])
    table.refusesForNow = () => false
    await time.advance(2000)
    expect([table.rows.get('child'), await records('failed')]).toEqual([ADA, []])
  })

  it('the flush that stores a missing parent row also stores the refused child row', async () => {
    const { users, table, run, time } = await openTable('behind')
    table.refusesForNow = ({ key }) => key === 'child' && !table.rows.has('parent')
    await run(users.set('child', ADA))
    await time.advance(10)
    await run(users.set('parent', ADA).then(() => users.flush()))
    expect(table.rows.has('child')).toBe(true)
  })

  it.each([
    ['refuses', 'Ada'],
    ['refusesForNow', 'Eve'],
  ] as const)(
    'the next write of a key includes the refused fields only if the refusal was temporary (%s)',
    async (kind, name) => {
      const { users, table, run, failure } = await openTable('behind')
      table[kind] = () => true
      await run(users.set('a', { name: 'Eve' }))
      expect(await failure(users.flush())).toMatchObject({ code: 'INVALID_ARGUMENT', key: 'a' })
      table[kind] = () => false
      await run(users.set('a', { city: 'Rome' }).then(() => users.flush()))
      expect(table.rows.get('a')).toEqual({ name, city: 'Rome', role: 'admin' })
    },
  )

  it('the next write of a key includes the refused fields, except for a field that has no column', async () => {
    const { users, table, run, failure } = await openTable('behind')
    await run(users.set('a', { name: 'Eve', ctiy: 'Rome' }))
    await failure(users.flush())
    await run(users.set('a', { city: 'Rome' }).then(() => users.flush()))
    expect(table.rows.get('a')).toEqual({ name: 'Eve', city: 'Rome', role: 'admin' })
  })

  it('a write during a database outage keeps a refused field, because its missing column may have been added', async () => {
    const { users, table, run, failure } = await openTable('behind')
    await run(users.set('a', { email: 'ada@example.com' }))
    await failure(users.flush())
    table.defaults = { ...table.defaults, email: null }
    table.isDown = true
    await run(users.set('a', { city: 'Rome' }))
    table.isDown = false
    await run(users.flush())
    expect(table.rows.get('a')).toEqual({ ...ADA, city: 'Rome', email: 'ada@example.com' })
  })

  it('valid rows are still stored if the time for retrying refused rows runs out during a flush', async () => {
    const { users, table, run, time, errors } = await openTable('behind', { options })
    table.refusesForNow = ({ key }) => key.startsWith('bad')
    await run(users.mset([...rowsOf('bad', 200), ...rowsOf('good', 50)]))
    // A flush finds refused rows by splitting the batch into halves and writing each half. Delay one write of 125 rows
    // (half of the batch), so that the retry period for refused rows expires during the first flush, but after that
    // flush has stopped splitting.
    table.beforeWrite = () =>
      sleep(time, table.writes.length > 2 && table.writes.at(-1)?.length === 125 ? 1500 : 0)
    await time.advance(10_000)
    expect(errors.flatMap(({ keys }) => keys).filter((key) => key.startsWith('good'))).toEqual([])
    expect(table.rows.size).toBe(51)
  })

  it('the number of database calls stays bounded, even if hundreds of rows are refused', async () => {
    const { users, table, run, time, records } = await openTable('behind', { options })
    table.refusesForNow = ({ key }) => key.startsWith('bad')
    await run(users.mset([...rowsOf('bad', 400), ...rowsOf('good', 100)]))
    await time.advance(1500)
    expect(table.writes.length).toBeLessThan(70)
    await time.advance(2000)
    expect([table.rows.size, (await records('failed')).length]).toEqual([101, 400])
    expect(table.writes.length).toBeLessThan(1200)
    table.writes.length = 0
    await time.advance(3000)
    expect(table.writes.length).toBeLessThan(3 * 70)
  })
})

describe('writes that fail on a database lock', () => {
  it.each([
    ['the locked rows', (keys: string[]) => keys, 2],
    ['no row', () => undefined, 16],
    ['an empty list', () => [], 16],
  ])(
    'a write to a locked row stays pending while the other rows are stored (the database error names %s)',
    async (_, blames, callsMax) => {
      const { users, table, run, time, errors, records } = await openTable('behind', { options })
      table.locked.add('a')
      table.blames = (keys) => (table.writes.length > 1000 ? 'table' : blames(keys))
      await run(users.mset([['a', { name: 'Eve' }], ...rowsOf('good', 100)]))
      await time.advance(1500)
      expect(table.writes.length).toBeLessThanOrEqual(callsMax)
      expect([table.rows.size, errors, await records('pending')]).toMatchObject([
        101,
        [{ keys: ['a'] }],
        [{ key: 'a' }],
      ])
      table.locked.clear()
      await time.advance(1000)
      expect(table.rows.get('a')).toEqual({ ...ADA, name: 'Eve' })
    },
  )

  it.each([
    [undefined, 70],
    ['table', 10],
  ] as const)(
    'the number of database calls stays bounded even if 500 rows are locked (reported lock scope: %s)',
    async (of, callsMax) => {
      const { users, table, run, time, records } = await openTable('behind', { options })
      const rows = rowsOf('k', 500)
      for (const [key] of rows) table.locked.add(key)
      table.blames = () => of
      await run(users.mset(rows))
      await time.advance(1500)
      expect(table.writes.length).toBeLessThan(callsMax)
      expect(await records('pending')).toHaveLength(500)
    },
  )

  it('flush() retries a locked row, and fails with an error that names the key if the lock remains', async () => {
    const { users, table, run, time, failure } = await openTable('behind', {
      options: { flushInterval: '1h' },
    })
    table.locked.add('a')
    await run(users.delete('a').then(() => users.set('a', { name: 'Eve' })))
    expect(await failure(users.flush())).toMatchObject({ code: 'STORAGE_FAILED', key: 'a' })
    time.after(500, () => table.locked.clear())
    await run(users.flush())
    expect(table.rows.get('a')).toEqual({ name: 'Eve', city: null, role: 'guest' })
  })

  it.each([(keys: string[]) => keys, () => undefined])(
    'a write-through call fails as "not applied", and does not block later writes of the key',
    async (blames) => {
      const { users, table, run, records } = await openTable('through')
      table.locked.add('a')
      table.blames = blames
      const outcomes = await run(resultsOfMset(users.mset([['a', { name: 'Eve' }], ...rowsOf('good', 20)])))
      expect(outcomes.get('a')).toMatchObject({ code: 'STORAGE_FAILED', outcome: 'none' })
      expect([table.rows.size, await records('pending')]).toEqual([21, []])
      expect(table.writes.length).toBeLessThan(60)
      table.locked.clear()
      await run(users.set('a', { city: 'Rome' }))
      expect(table.rows.get('a')).toEqual({ ...ADA, city: 'Rome' })
    },
  )

  it.each([
    [500, undefined],
    [2000, 'none'],
  ])(
    'a write-through call retries only briefly when the whole table is locked for %i ms',
    async (ms, outcome) => {
      const { users, table, run, time } = await openTable('through')
      table.trigger = () => {
        throw new TableLocked('STORAGE_FAILED', 'the table is locked', 'table', undefined)
      }
      time.after(ms, () => {
        table.trigger = (row) => row
      })
      const error: unknown = await run(users.set('a', { name: 'Eve' }).catch((thrown) => thrown))
      expect(Object(error).outcome).toBe(outcome)
      expect(table.rows.get('a')).toMatchObject({ name: outcome === undefined ? 'Eve' : 'Ada' })
    },
  )
})
