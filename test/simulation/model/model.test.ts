/** Compares the client with its reference model. `npm run simulate -- --model --seeds 2000` tries new seeds. */

import { expect, it } from 'vitest'
import { sized } from '../../support/runner/test-size.ts'
import { METHODS } from './program.ts'
import { simulateModel } from './simulation.ts'

it('every call on entries gives the result that the reference model gives', async () => {
  const called = new Set<string>()
  for (let seed = 1; seed <= sized(40, 400); seed++) {
    const { violations, errors } = await simulateModel(seed)
    expect(violations.join('\n'), `npm run simulate -- --seed ${seed} --model`).toBe('')
    for (const method of errors.keys()) called.add(method)
  }
  expect(called).toEqual(new Set(METHODS))
})
