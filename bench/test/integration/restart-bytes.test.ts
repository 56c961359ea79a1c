/**
 * Runs the restart benchmark at a small size, and checks that only changed data crosses the network. Timing is checked
 * only by the benchmark itself.
 */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { CommandLine } from '../../../test/harness/command-line.ts'
import { parseOptions, USAGE } from '../../restart/options.ts'
import { measureRestarts } from '../../restart.ts'

it('a node that restarts from a snapshot transfers under 5 % of the data if it has missed changes to 1 %', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-restart-'))
  try {
    const words =
      '--entries 20000 --value-bytes 1000 --partitions 64 --rest 0.2 --reads 300 --interval 3 --port-base 8400'
    const options = parseOptions(new CommandLine(words.split(' '), USAGE))
    const { warm, cold, bytesShare, phases } = await measureRestarts(folder, options)
    expect(warm.toBytes).toBeGreaterThan((20_000 / 100) * 1000)
    expect(cold.toBytes).toBeGreaterThan(20_000 * 1000)
    expect(bytesShare).toBeLessThan(0.05)
    expect(phases.map(({ name, misses }) => [name, misses])).toEqual(phases.map(({ name }) => [name, 0]))
  } finally {
    rmSync(folder, { recursive: true, force: true, maxRetries: 3 })
  }
})
