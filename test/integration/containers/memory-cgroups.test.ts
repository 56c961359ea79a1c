import { execFileSync } from 'node:child_process'
import { expect, it } from 'vitest'
import { MemoryGroup } from '../../memory/memory-group.ts'
import { MB } from '../../memory/values.ts'

const LOAD = new URL('../../../src/config/load.ts', import.meta.url).href

it.for([
  ['its own limit', () => {}],
  ['the limit of a parent cgroup', (group: MemoryGroup) => group.addChild()],
] as const)('a node in a cgroup finds %s', async ([, arrange]) => {
  await using group = new MemoryGroup('limit', 768 * MB)
  arrange(group)
  const program = `import('${LOAD}').then((load) => process.stdout.write(String(load.currentSurroundings().memoryBytes)))`
  const { command, args } = group.enclose(process.execPath, ['-e', program])
  expect(Number(execFileSync(command, args, { encoding: 'utf8' }))).toBe(768 * MB)
})
