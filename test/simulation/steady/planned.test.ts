/**
 * Tests that client calls stay within their latency bounds during planned maintenance, such as restarts and backups,
 * under steady traffic. Tests that need a specific workload define it explicitly, instead of relying on a random seed
 * to generate it.
 */

import { describe, expect, it } from 'vitest'
import { sized } from '../../support/runner/test-size.ts'
import type { DrawnMethod } from './client-calls.ts'
import { quietWorkload } from './draw.ts'
import { runWorkload, simulatePlanned } from './simulation.ts'
import { OPERATIONS, type OperationName } from './workload.ts'

async function expectCallsWithinBounds(
  operation: OperationName,
  methods: readonly DrawnMethod[],
): Promise<void> {
  const { violations, errors } = await runWorkload(1, {
    ...quietWorkload(methods),
    keysPerType: 16,
    callsPerRoundTrip: 0.03,
    plan: { operations: [operation], nodes: 3, copies: 2, slowWriteMs: 2000, voterWriteMs: 1 },
  })
  expect(violations).toEqual([])
  expect(errors.get(operation)).toBe(1)
  expect(errors.get('calls')).toBeGreaterThan(20)
}

describe('a cluster with slow disks', () => {
  it.each(OPERATIONS)(
    'completes reads and writes within their latency bound during the operation %s',
    (operation) => expectCallsWithinBounds(operation, ['get', 'set']),
  )

  it('returns statistics without waiting for a node that has left', () =>
    expectCallsWithinBounds('rollingRestart', ['set', 'stats']))

  it.each(Array.from({ length: sized(2, 30) }, (_, i) => i + 1))(
    'completes every call within its latency bound during planned operations, with seed %i',
    async (seed) => expect((await simulatePlanned(seed)).violations).toEqual([]),
  )
})
