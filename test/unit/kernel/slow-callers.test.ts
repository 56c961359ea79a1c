import { expect, it } from 'vitest'
import { SlowCallers } from '../../../src/kernel/memory/slow-callers.ts'

const VALUE_BYTES = 6_000_000

it.for([
  ['reads at 20 Mbit/s', (ms: number) => 2500 * ms, undefined],
  ['reads at 5 Mbit/s', (ms: number) => 625 * ms, undefined],
  ['trickles', (ms: number) => 10 * ms, 1800],
  ['freezes after a second', (ms: number) => 2500 * Math.min(ms, 1000), 2700],
] as const)('a caller that %s is cancelled only if it has stalled', ([, bytesAt, expectedMs]) => {
  const callers = new SlowCallers()
  let nowMs = 0
  callers.add(new AbortController().signal, {
    connection: {},
    isAwaited: () => true,
    movedBytes: () => bytesAt(nowMs),
    cancel() {},
  })
  const holding = () => ({ valueBytes: VALUE_BYTES, isWaiting: false })
  while (bytesAt(nowMs) < VALUE_BYTES && callers.findBlocker(nowMs, holding, true) === undefined) nowMs += 100
  expect(bytesAt(nowMs) < VALUE_BYTES ? nowMs : undefined).toBe(expectedMs)
})
