import { expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { PATIENT } from '../../support/runner/patience.ts'

it('a counter rejects increments beyond the safe integer range and keeps its value, also in an atomic group', async () => {
  await using cache = await connect({ ...PATIENT, embedded: true })
  const max = Number.MAX_SAFE_INTEGER
  await cache.increment('n', max)
  const refused = { code: 'INVALID_ARGUMENT', outcome: 'none' }
  await expect(cache.increment('n')).rejects.toMatchObject(refused)
  await expect(cache.increment('n', 0.5)).rejects.toMatchObject(refused)
  await expect(cache.increment('new', 1, { initial: max })).rejects.toMatchObject(refused)
  await expect(cache.atomic().increment('n', 1).execute()).rejects.toMatchObject(refused)
  expect(await cache.mget(['n', 'new'])).toEqual([max, undefined])
  expect(await cache.decrement('n', 1)).toBe(max - 1)
})
