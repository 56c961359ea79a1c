import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { Log } from '../../../src/kernel/log.ts'
import { GuardedLog } from '../../../src/observability/guarded-log.ts'

/**
 * A logger such as an application might write, whose methods depend on `this`. A test can make it fail through `fail`.
 */
class Broken implements Log {
  readonly said: unknown[][] = []
  fail: () => unknown = () => undefined
  debug = (...line: unknown[]): unknown => this.info(...line)
  warn = this.debug
  error = this.debug

  info(...line: unknown[]): unknown {
    this.said.push(line)
    return this.fail()
  }
}

it("GuardedLog forwards log lines unchanged to the application's logger", () => {
  const own = new Broken()
  const log = new GuardedLog(own, () => {})
  log.info('one')
  log.warn('two', { why: 'x' })
  expect(own.said).toEqual([['one'], ['two', { why: 'x' }]])
})

it("GuardedLog counts the lines for which the application's logger throws or rejects", async () => {
  const own = new Broken()
  const counted: number[] = []
  const log = new GuardedLog(own, (lines) => counted.push(lines))
  own.fail = () => {
    throw new Error('the collector is away')
  }
  log.error('one')
  own.fail = () => Promise.reject(new Error('still away'))
  log.debug('two')
  await turn()
  expect(counted).toEqual([1, 1])
})
