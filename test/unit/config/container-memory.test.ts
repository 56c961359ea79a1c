import { expect, it } from 'vitest'
import { containerMemoryBytes } from '../../../src/config/container-memory.ts'

const NONE = '9223372036854771712'

function limitWith(groups: string, files: Record<string, string | number>): number {
  return containerMemoryBytes((path) => {
    const text = path === '/proc/self/cgroup' ? groups : files[path.replace('/sys/fs/cgroup/', '')]
    return text === undefined ? undefined : `${text}\n`
  })
}

it.for([
  ['its own group', '0::/', { 'memory.max': 512, 'memory.high': 'max' }, 512],
  ['a lower throttling limit', '0::/', { 'memory.max': 512, 'memory.high': 256 }, 256],
  [
    'a parent slice',
    '0::/a.slice/b.service',
    { 'a.slice/memory.max': 512, 'a.slice/b.service/memory.max': 'max' },
    512,
  ],
  ['no limit', '0::/a', { 'a/memory.max': 'max' }, Number.POSITIVE_INFINITY],
  [
    'version 1 with a reservation',
    '4:memory:/\n0::/',
    { 'memory/memory.limit_in_bytes': 4096, 'memory/memory.soft_limit_in_bytes': 256 },
    4096,
  ],
  [
    'version 1 with a parent that the container cannot see',
    '5:cpu,cpuacct:/x\n4:blkio,memory:/ecs/task/container',
    { 'memory/memory.limit_in_bytes': NONE, 'memory/memory.stat': 'cache 0\nhierarchical_memory_limit 512' },
    512,
  ],
] as const)('the memory limit of a process is found with %s', ([, groups, files, bytes]) => {
  expect(limitWith(groups, files)).toBe(bytes)
})
