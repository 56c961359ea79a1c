/**
 * Tests that an application does not starve the event loop when it awaits calls in a tight loop, as in `for (…) await
 * cache.get(k)`.
 */

import { afterEach, describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import { PATIENT } from '../../support/runner/patience.ts'

/**
 * The maximum number of calls in the test's loop. This limit ends the test if the calls starve the event loop. A
 * passing test stops much earlier, after a few event-loop turns.
 */
const CALLS_MAX = 300_000
const TURNS = 5

describe('in a tight loop of awaited calls to an embedded cache', () => {
  let cache: Cache<unknown>
  afterEach(() => cache.close())

  const calls: readonly [string, (i: number) => Promise<unknown>][] = [
    ['reads', () => cache.get('k')],
    ['misses', (i) => cache.has(`none ${i}`)],
    ['writes', (i) => cache.set('k', i)],
    ['reads of many keys', () => cache.mget(['a', 'b', 'k'])],
    ['reads of a large value', () => cache.get('large')],
    ['failures', () => cache.increment('k').catch(() => {})],
  ]
  it.each(calls)('%s let timers and the rest of the event loop run', async (_what, call) => {
    cache = await connect({ ...PATIENT, embedded: true })
    await cache.mset({ k: 'text', large: Buffer.alloc(100_000) })
    let timers = 0
    let turns = 0
    let isOver = false
    const timer = setInterval(() => timers++, 1)
    const turn = (): void => {
      turns++
      if (!isOver) setImmediate(turn)
    }
    setImmediate(turn)
    let made = 0
    while ((timers < TURNS || turns < TURNS) && made < CALLS_MAX) await call(made++)
    clearInterval(timer)
    isOver = true
    expect(timers).toBeGreaterThanOrEqual(TURNS)
    expect(turns).toBeGreaterThanOrEqual(TURNS)
  })
})
