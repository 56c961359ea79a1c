import { expect, it } from 'vitest'
import { regionContents } from '../../../src/observability/cluster/region-contents.ts'
import type { MetricFamilyMessage } from '../../../src/wire/services/admin.ts'

const family = (name: string, counts: Readonly<Record<string, number>>): MetricFamilyMessage => ({
  name,
  help: '',
  type: 'gauge',
  samples: Object.entries(counts).map(([region, value]) => ({ labels: { region }, value })),
})

it("`regionContents` sums each region's entries and bytes over all nodes", () => {
  const contents = regionContents([
    {
      nodeId: 'node1',
      incarnation: '1',
      families: [
        family('ringcache_region_entries', { default: 2, sessions: 1 }),
        family('ringcache_region_bytes', { default: 200, sessions: 50 }),
        family('ringcache_region_hits_total', { default: 1000 }),
      ],
    },
    {
      nodeId: 'node2',
      incarnation: '1',
      families: [
        family('ringcache_region_entries', { default: 3 }),
        family('ringcache_region_bytes', { default: 300 }),
      ],
    },
  ])
  expect(Object.fromEntries(contents)).toEqual({
    default: { entries: 5, bytes: 500 },
    sessions: { entries: 1, bytes: 50 },
  })
})
