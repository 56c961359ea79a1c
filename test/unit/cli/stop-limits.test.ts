import { expect, it } from 'vitest'
import { stopLimitsOf } from '../../../src/cli/launcher/local-cluster.ts'
import { parseClusterConfigAt } from '../../../src/config/load.ts'

const NODES = 'nodes: [{ id: node1, address: "127.0.0.1:7401", dataDir: data }]\n'
const limitsOf = (text: string) => stopLimitsOf(parseClusterConfigAt(text, 'cluster.yaml'), 'node1')

it('the CLI kills a stopping node after 10 s if snapshots are disabled', () => {
  expect(limitsOf(NODES)).toEqual({ limitMs: 10_000 })
})

it('the CLI kills a stopping node after `snapshots.stopTimeout` plus 30 s if snapshots are enabled', () => {
  expect(limitsOf(`${NODES}snapshots: { stopTimeout: 5s }`)).toMatchObject({
    limitMs: 35_000,
    stillMs: 30_000,
  })
})
