/** Tests placement groups in cluster.yaml, and the report of differences between a file and a running cluster. */

import { describe, expect, it } from 'vitest'
import { differences, edits } from '../../../src/config/differences.ts'
import { resolveClusterConfig } from '../../../src/config/load.ts'
import { checkMinInSync } from '../../../src/control/rebalance/cluster-check.ts'
import type { RegionId } from '../../../src/kernel/ids.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { makeTopology } from '../../support/clusters/topologies.ts'

const nodes = [0, 1, 2].map((i) => ({ id: `n${i}`, address: `127.0.0.1:${7401 + i}` }))
const configOf = (more: object = {}) => resolveClusterConfig({ nodes, ...more })

/** The topology of a cluster that was created with these options. */
function createdWith(more: object = {}): Topology {
  const { groups, regions, jobs, access } = configOf(more)
  const counts = { accountedMs: 0, busyUntilMs: 0, doneCount: 0, failedCount: 0, missedCount: 0 }
  return {
    ...makeTopology({ nodes: 3, zone: () => 'default' }),
    groups: groups.map((group) => ({ ...group, firstPartition: 0 })),
    regions: regions.map(({ sites: _, ...region }, i) => ({
      group: 'default',
      ...region,
      regionId: i as RegionId,
    })),
    jobs: { jobs: jobs.map((job) => ({ ...job, ...counts })), runs: [], history: [] },
    security: { rules: access, revoked: [] },
  }
}

describe('placement groups', () => {
  it("a group's node count caps its default replication factor and the `minInSync` of its write-behind regions", () => {
    const { groups, regions } = configOf({
      groups: { lone: { nodes: ['n1'] }, wide: { partitions: 7 }, default: { nodes: ['n0', 'n2'] } },
      regions: { carts: { group: 'lone', write: 'behind' } },
    })
    expect(groups).toEqual([
      { name: 'default', replicationFactor: 2, partitionCount: 1024, nodes: ['n0', 'n2'] },
      { name: 'lone', replicationFactor: 1, partitionCount: 128, nodes: ['n1'] },
      { name: 'wide', replicationFactor: 3, partitionCount: 7 },
    ])
    expect(regions[1]).toMatchObject({ group: 'lone', minInSync: 1 })
  })

  it.each([
    [{ groups: { a: { nodes: ['n9'] } } }, 'names n9'],
    [{ groups: { a: { nodes: ['n1', 'n1'], factor: 2 } } }, 'nodes for 1 of its 2 copies'],
    [{ groups: { default: { factor: 2 } } }, 'set replication.factor'],
    [{ groups: { 'a b': {} } }, 'not a valid group name'],
    [{ groups: { a: { partitions: 65_536 } } }, 'in all are allowed'],
    [{ regions: { r: { group: 'a' } } }, 'there is no such group'],
    [{ groups: { a: { factor: 1 } }, regions: { r: { group: 'a', minInSync: 2 } } }, 'always be rejected'],
  ])('the invalid configuration %j is refused', (more, reason) => {
    expect(() => configOf(more)).toThrow(reason)
  })
})

describe('comparing cluster.yaml with a running cluster', () => {
  const tls = { clients: 'certificate-or-token' }
  const maintenance = { tasks: [{ type: 'compact' }] }
  const access = [{ pattern: '*', permissions: ['read'], roles: ['web'] }]

  it('finds no differences if the cluster was created from the file', () => {
    const regions = { r: { group: 'a', write: 'behind', size: '1mb' } }
    const more = { tls, access, maintenance, groups: { a: { nodes: ['n1', 'n0'] } }, regions }
    expect(differences(configOf(more), createdWith(more))).toEqual([])
  })

  it.each([
    [{}, { replication: { factor: 1 } }, 'warning', '`ringcache group alter default --factor 3`'],
    [
      { groups: { a: {} } },
      { groups: { a: { nodes: ['n0', 'n1', 'n2'] } } },
      'info',
      'group alter a --all-nodes`',
    ],
    [
      { groups: { a: { nodes: ['n0'] } } },
      {},
      'warning',
      'group create a --factor 1 --partitions 128 --nodes n0`',
    ],
    [{ replication: { partitions: 8 } }, {}, 'info', 'the number is fixed'],
    [
      { regions: { r: { ttl: '90s', coherent: true } } },
      {},
      'warning',
      'region create r --coherent --ttl 90s`',
    ],
    [
      { regions: { r: { size: '1gb' } } },
      { regions: { r: { ttl: '1h' } } },
      'info',
      'region alter r --size 1gb --ttl 0`',
    ],
    [{ regions: { r: { coherent: true } } }, { regions: { r: {} } }, 'warning', 'fixed at its creation'],
    [{}, { regions: { r: {} } }, 'info', 'lacks regions that the cluster has (r)'],
    [{ nodes: [...nodes, { id: 'n3', address: '127.0.0.1:7404' }] }, {}, 'info', 'ringcache start --node n3'],
    [
      { nodes: nodes.map((node, i) => ({ ...node, weight: i === 0 ? 2 : 1 })) },
      {},
      'info',
      'cluster rebalance',
    ],
    [{}, { maintenance }, 'info', 'ringcache jobs apply'],
    [{}, { tls, access }, 'info', 'ringcache access allow'],
  ])(
    'gives advice if the file has %j but the cluster was created with %j',
    (file, cluster, severity, advice) => {
      expect(differences(configOf(file), createdWith(cluster))).toEqual([
        { severity, text: expect.stringContaining(advice) },
      ])
    },
  )

  it.each([
    [{ factor: 3, minInSync: 1 }, 'min-in-sync-low', 2],
    [{ factor: 2, minInSync: 2 }, 'min-in-sync-high', 1],
  ])('gives the command that corrects the minInSync of a cluster with %j', (replication, code, usual) => {
    const topology = createdWith({ replication })
    expect(differences(configOf({ replication: { factor: replication.factor } }), topology)).toEqual([])
    expect(checkMinInSync(topology, [])).toMatchObject([
      { code, commands: [`ringcache region alter default --min-in-sync ${usual}`] },
    ])
    expect(checkMinInSync(topology, ['default'])).toEqual([])
  })

  it.each([
    [1, 1],
    [2, 1],
    [3, 2],
  ])('a new cluster with %i copies gets minInSync %i, and no finding about it', (factor, minInSync) => {
    const topology = createdWith({ replication: { factor } })
    expect(topology.regions).toMatchObject([{ minInSync }])
    expect(checkMinInSync(topology, [])).toEqual([])
  })

  it('names the edited YAML sections that need a node restart, without showing their values', () => {
    const edited = configOf({ memory: { limit: '2gb' }, replication: { factor: 2, onMajorityLoss: 'block' } })
    expect(edits(edited, configOf(), 'n0')[0]?.text).toMatch(/^was edited in memory, replication since n0/)
    expect(edits(configOf({ regions: { r: {} } }), configOf(), 'n0')).toEqual([])
  })
})
