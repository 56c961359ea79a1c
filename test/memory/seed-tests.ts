/**
 * Runs seeds of `npm run test:memory` as tests. Eight consecutive seeds cover each operation once. They take too long
 * for one run of CI, so four test files in test/services share them, each in a suite of its own.
 */

import { expect, it } from 'vitest'
import { launchScript } from '../harness/processes.ts'

export function testSeeds(...seeds: number[]): void {
  it.each(seeds)(
    'nodes that are full of data survive when a cgroup enforces their memory limit (seed %i)',
    { timeout: 900_000 },
    async (seed) => {
      const port = 29_400 + 5 * seed
      const args = ['test/memory/main.ts', '--from', String(seed), '--port', String(port)]
      const { code, output } = await launchScript(args, { killSignal: 'SIGTERM' }).finished
      expect(code, output).toBe(0)
    },
  )
}
