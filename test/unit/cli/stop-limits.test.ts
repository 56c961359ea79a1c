import { expect, it } from 'vitest'
import { stopLimitsOf } from '../../../src/cli/launcher/local-cluster.ts'
import { parseClusterConfigAt } from '../../../src/config/load.ts'

const NODES = 'nodes: [{ id: node1, address: "127.0.0.1:7401", dataDir: data }]\n'
const limitsOf = (text: string) => stopLimitsOf(parseClusterConfigAt(text, 'cluster.yaml'), 'node1')

it('a stopping node without snapshots is killed after 10 s', () => {
  expect(limitsOf(NODES)).toEqual({ limitMs: 10_000 })
})

it('a stopping node with snapshots is killed 30 s after `snapshots.stopTimeout` has passed', () => {
  expect(limitsOf(`${NODES}snapshots: { stopTimeout: 5s }`)).toMatchObject({
    limitMs: 35_000,
    stillMs: 30_000,
  })
})
