/** Tests how the state of the links to other sites is turned into metrics, events and alert measurements. */

import { expect, it } from 'vitest'
import { silentLog } from '../../../src/kernel/log.ts'
import { measurementOf } from '../../../src/node/alerts/readings.ts'
import { addSiteMetrics, type NodeLinks, SiteWatch } from '../../../src/node/events/site-watch.ts'
import { type SiteLink, siteLinks } from '../../../src/observability/cluster/site-links.ts'
import { FamilyBuilder } from '../../../src/observability/metric-families.ts'
import type { Observer } from '../../../src/observability/observer.ts'
import type { AlertMetric } from '../../../src/topology/alerts.ts'
import type { Topology } from '../../../src/topology/topology.ts'

const QUIET: SiteLink = {
  region: 'carts',
  site: 'us',
  lagMs: 500,
  imported: 0,
  gaps: 0,
  conflicts: 0,
  dropped: 0,
}

const arriving = (...links: SiteLink[]): NodeLinks => ({ links, deliveries: [], emptyings: [] })

function watched() {
  const kinds: string[] = []
  const messages: string[] = []
  // The fake observer needs only `raise`, because `SiteWatch` calls no other method.
  const raise = (kind: string, { message }: { message: string }): void => {
    kinds.push(kind)
    messages.push(message)
  }
  const observer = { raise } as unknown as Observer
  return { watch: new SiteWatch({ log: silentLog, observer }), kinds, messages }
}

it('merging the site-link metrics of all nodes takes the highest lag and sums the counters', () => {
  const nodes = [
    { ...QUIET, lagMs: 2500, imported: 5, gaps: 1 },
    { ...QUIET, imported: 2, conflicts: 3, dropped: 4 },
  ].map((link) => {
    const families = new FamilyBuilder()
    addSiteMetrics(families, arriving(link))
    return { families: families.families() }
  })
  expect(siteLinks(nodes)).toEqual([
    { ...QUIET, lagMs: 2500, imported: 7, gaps: 1, conflicts: 3, dropped: 4 },
  ])
})

it('a node raises events when replication from another site lags, skips changes or has conflicts', () => {
  const { watch, kinds } = watched()
  const counted = { ...QUIET, gaps: 1, conflicts: 1, dropped: 1 }
  for (const link of [QUIET, { ...QUIET, lagMs: 11_000 }, { ...QUIET, lagMs: 13_000 }, counted, counted])
    watch.check(arriving(link))
  expect(kinds).toEqual(['site.lagging', 'site.recovered', 'site.gap', 'site.conflict', 'site.dropped'])
})

it('a node raises events when another site stops accepting changes, or missing changes force it to empty a region', () => {
  const { watch, messages } = watched()
  for (const [waitedMs, partitions] of [
    [0, 2],
    [12_000, 2],
    [14_000, 5],
    [0, 5],
  ] as const)
    watch.check({
      links: [],
      deliveries: [{ region: 'carts', site: 'us', waitedMs }],
      emptyings: [{ region: 'carts', cause: 'gap', partitions }],
    })
  expect(messages).toEqual([
    'the region carts was emptied in 2 partitions, because changes of another site are missing',
    expect.stringContaining('the site us has not taken the changes of the region carts for 12'),
    'the region carts was emptied in 3 partitions, because changes of another site are missing',
    'the site us takes the changes of the region carts again',
  ])
})

it('alerts on replication between sites use the current lag and the problem counts of the last minute', () => {
  const { watch } = watched()
  const figure = (metric: AlertMetric, region = '') => {
    const rule = { name: metric, metric, threshold: 0, forMs: 0, region, isEnabled: true }
    const reading = {
      nodeId: 'a',
      memory: 0,
      replicationLag: 0,
      eventLoopLag: 0,
      regions: [],
      sites: watch.recent,
    }
    // An empty topology is enough, because the site metrics do not read it.
    return measurementOf(rule, [reading, reading], {} as Topology)
  }
  const link = { ...QUIET, lagMs: 12_000, gaps: 1, conflicts: 2, dropped: 3 }
  watch.check(arriving(link))
  expect(figure('siteLag')).toEqual({ value: 12, text: 'the region carts is 12 s behind the site us' })
  expect(
    [figure('siteGaps'), figure('siteConflicts'), figure('siteDrops')].map(({ value }) => value),
  ).toEqual([2, 4, 6])
  expect(figure('siteGaps', 'pages').value).toBe(0)
  for (let i = 0; i < 30; i++) watch.check(arriving(link))
  expect(figure('siteGaps').value).toBe(0)
})
