import { describe, expect, it } from 'vitest'
import { parseClusterConfig } from '../../../src/config/load.ts'

const MIB = 1024 * 1024

function read(text: string, memoryMib: number, nodeCount?: number) {
  const surroundings = { variables: {}, home: '/people/me', memoryBytes: memoryMib * MIB, nodeCount }
  return parseClusterConfig(
    `nodes: [{ id: a, address: '127.0.0.1:1' }]\n${text}`,
    'cluster.yaml',
    surroundings,
  )
}

describe('the default `memory.limit`', () => {
  it.each([
    [1024, 8192, 1],
    [1024, 1152, 1],
    [896, 1024, 1],
    [384, 512, 1],
    [128, 256, 1],
    [1024, 3200, 3],
    [640, 2048, 3],
  ])('is %i MB on a machine with %i MB and %i nodes', (limitMib, memoryMib, nodeCount) => {
    const { memoryChoice, ...config } = read('', memoryMib, nodeCount)
    expect(config).toEqual(read(`memory: { limit: ${limitMib}mb }`, 8192))
    expect(memoryChoice).toEqual({ level: 'info', message: expect.stringContaining(`takes ${limitMib}mb`) })
  })

  it.each([
    [100, 1, 256],
    [400, 3, 512],
  ])(
    'falls back to 128 MB with a warning if a machine with %i MB is too small for %i nodes',
    (memoryMib, nodeCount, neededMib) => {
      expect(read('', memoryMib, nodeCount)).toMatchObject({
        memory: { limitBytes: 128 * MIB },
        memoryChoice: { level: 'warn', message: expect.stringContaining(`provide at least ${neededMib}mb`) },
        warnings: [],
      })
    },
  )

  it('stays 1 GB for CLI commands and embedded nodes, even on a machine with less memory', () => {
    expect(read('', 512).memory.limitBytes).toBe(1024 * MIB)
  })

  it("does not override an explicit limit, even if that limit exceeds the machine's memory", () => {
    const { memory, memoryChoice, warnings } = read('memory: { limit: 1gb }', 512, 1)
    expect([memory.limitBytes, memoryChoice]).toEqual([1024 * MIB, undefined])
    expect(warnings).toEqual([expect.stringContaining('is 1024mb, but this machine or container has 512mb')])
  })

  it('a configured `replication.backlog` is capped at half of the default limit', () => {
    expect(read('replication: { backlog: 150mb }', 512, 1).replication.backlogBytes).toBe(150 * MIB)
    expect(read('replication: { backlog: 512mb }', 512, 1)).toMatchObject({
      replication: { backlogBytes: 192 * MIB },
      memoryChoice: { level: 'warn', message: expect.stringContaining('backlog of only 192mb') },
    })
  })

  it.each(['', 'replication: { backlog: 512mb }'])(
    'the replication backlog can still hold the largest allowed value (extra setting: "%s")',
    (text) => {
      expect(read(`limits: { value: 64mb }\n${text}`, 100, 1).replication.backlogBytes).toBe(64 * MIB)
    },
  )

  it.each([512, 8192])(
    "an oversized `replication.backlog` is refused regardless of the machine's memory (%i MB)",
    (memoryMib) => {
      expect(() => read('replication: { backlog: 513mb }', memoryMib, 1)).toThrow('more than half')
    },
  )
})
