import { expect, it } from 'vitest'
import { launchScript } from '../../harness/processes.ts'

// The seed selects which operation test/memory runs. Eight consecutive seeds cover each operation once.
it.each([1, 2, 3, 4, 5, 6, 7, 8])(
  'nodes that are full of data survive when a cgroup enforces their memory limit (seed %i)',
  { timeout: 900_000 },
  async (seed) => {
    const args = ['--import', 'tsx', 'test/memory/main.ts', '--from', String(seed)]
    const { code, output } = await launchScript(args, { killSignal: 'SIGTERM' }).finished
    expect(code, output).toBe(0)
  },
)
