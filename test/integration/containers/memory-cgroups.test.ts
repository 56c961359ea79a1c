import { expect, it } from 'vitest'
import { launchScript } from '../../harness/processes.ts'

// Run eight consecutive seeds, which together select every operation of test/memory once.
it.each([1, 2, 3, 4, 5, 6, 7, 8])(
  'full nodes survive the run with seed %i in cgroups that enforce their memory limit',
  { timeout: 900_000 },
  async (seed) => {
    const args = ['--import', 'tsx', 'test/memory/main.ts', '--from', String(seed)]
    const { code, output } = await launchScript(args, { killSignal: 'SIGTERM' }).finished
    expect(code, output).toBe(0)
  },
)
