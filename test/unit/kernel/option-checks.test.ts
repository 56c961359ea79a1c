import { expect, it, onTestFinished, vi } from 'vitest'
import {
  durationIn,
  IgnoredArguments,
  integerIn,
  numberIn,
  oneOf,
  refuseUnknown,
} from '../../../src/kernel/option-checks.ts'

it('each ignored argument causes one warning, up to 256 warnings in total', () => {
  const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
  onTestFinished(() => warn.mockRestore())
  const ignored = new IgnoredArguments()
  for (let i = 0; i < 1000; i++) ignored.warn(`option ${i >> 1}`)
  expect(warn.mock.calls.map(([text]) => text)).toEqual(Array.from({ length: 256 }, (_, i) => `option ${i}`))
})

it('an unknown option is allowed if it is undefined or inherited', () => {
  expect(() => refuseUnknown({ a: 1, b: undefined, __proto__: { c: 1 } } as object, ['a'], 'f')).not.toThrow()
})

it('range checks include both bounds', () => {
  expect([integerIn(1, 'n', 1, 1), numberIn(0.5, 'n', 0.5, 0.5), durationIn(1000, 'n', '1s', '1s')]).toEqual([
    1, 0.5, 1000,
  ])
})

it.each<[string, () => unknown]>([
  ['f has no option "b"; there are: a', () => refuseUnknown({ b: false } as object, ['a'], 'f')],
  ['the options of f must be an object', () => refuseUnknown('a', ['a'], 'f')],
  ['n is 1.5; give an integer from 1 to 2', () => integerIn(1.5, 'n', 1, 2)],
  ['n is 3; give an integer from 1 to 2', () => integerIn(3, 'n', 1, 2)],
  ['n is "1"; give an integer of at least 1', () => integerIn('1' as never, 'n', 1)],
  ['n is NaN; give a number from 0 to 1', () => numberIn(Number.NaN, 'n', 0, 1)],
  ["n is 999; give at least '1s'", () => durationIn(999, 'n', '1s')],
  ["n is \"2h\"; give '1s' to '1h'", () => durationIn('2h', 'n', '1s', '1h')],
  ["n is of type object; give 'a', 'b' or 'c'", () => oneOf(Object.create(null), 'n', ['a', 'b', 'c'])],
])('an invalid option causes the error message: %s', (message, check) => {
  expect(check).toThrow(expect.objectContaining({ code: 'INVALID_ARGUMENT', message }))
})
