import { expect, it } from 'vitest'
import { systemRandom } from '../../../src/adapters/system/random.ts'
import { resolveClusterConfig } from '../../../src/config/load.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { AlertJudge, type FiringAlert } from '../../../src/node/alerts/alert-judge.ts'
import { measurementOf, type Reading } from '../../../src/node/alerts/readings.ts'
import { Webhook } from '../../../src/node/alerts/webhook.ts'
import { FoldedLog } from '../../../src/observability/folded-log.ts'
import { NodeObserver } from '../../../src/observability/observer.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { ALERT_METRICS } from '../../../src/topology/alerts.ts'
import type { Topology } from '../../../src/topology/topology.ts'

it('each default alert fires when its threshold is crossed, and none fires for a healthy cluster', () => {
  const { rules } = resolveClusterConfig({ nodes: [{ id: 'a', address: '127.0.0.1:7401' }] }).alerts
  const firing = (reading: Omit<Reading, 'nodeId'>, state: string): string[] => {
    const topology = { nodes: [{ nodeId: 'b', state }] } as unknown as Topology
    const figures = rules.map(
      (rule) => [rule, measurementOf(rule, [{ nodeId: 'a', ...reading }], topology)] as const,
    )
    const judge = new AlertJudge()
    const notices = [0, 600_000].flatMap((ms) => judge.judge(figures, [], { monotonicMs: ms, wallMs: ms }))
    return [...new Set(notices.map(({ alert }) => alert))].sort()
  }
  const link = { region: 'r', site: 'us', imported: 5000 }
  const healthy = {
    memory: 0.85,
    replicationLag: 0.25,
    eventLoopLag: 0.1,
    regions: [{ name: 'r', hits: 90, misses: 10, evictions: 10 }],
    sites: [{ ...link, lagMs: 1000, gaps: 0, conflicts: 10, dropped: 10 }],
  }
  const troubled = {
    memory: 0.96,
    replicationLag: 0.75,
    eventLoopLag: 0.3,
    regions: [{ name: 'r', hits: 40, misses: 60, evictions: 1001 }],
    sites: [{ ...link, lagMs: 11_000, gaps: 1, conflicts: 1001, dropped: 1001 }],
  }
  expect(firing(healthy, 'active')).toEqual([])
  expect(firing(troubled, 'failed')).toEqual(ALERT_METRICS.toSorted())
})

it('an alert ignores a spike, and fires once for a value that hovers around its threshold', () => {
  const rule = {
    name: 'memory',
    metric: 'memory',
    threshold: 0.9,
    forMs: 2,
    region: '',
    isEnabled: true,
  } as const
  const judge = new AlertJudge()
  let firing: FiringAlert[] = []
  const values = [0.95, 0.95, 0.5, 0.91, 0.91, 0.91, 0.89, 0.89, 0.89, 0.89, 0.91, 0.5, 0.5, 0.5, 0.5]
  const changes = values.flatMap((value, ms) =>
    judge.judge([[rule, { value, text: '' }]], firing, { monotonicMs: ms, wallMs: ms }).map((notice) => {
      firing = notice.status === 'firing' ? [{ ...notice, name: notice.alert }] : []
      return [ms, notice.status]
    }),
  )
  expect(changes).toEqual([
    [5, 'firing'],
    [13, 'resolved'],
  ])
})

it("a node limits the queue and the retries for a hanging webhook, and keeps the URL's secret out of events", async () => {
  const time = new VirtualTime()
  const observer = new NodeObserver('node1', time)
  const posted: object[] = []
  const post = (_url: string, value: object, signal: AbortSignal): Promise<number> => {
    posted.push(value)
    return new Promise((_, reject) => signal.addEventListener('abort', () => reject(new Error('late'))))
  }
  const webhook = new Webhook('https://me:secret@hooks.test/secret', {
    scheduler: time,
    random: systemRandom,
    log: silentLog,
    observer,
    post,
  })
  for (let n = 0; n < 103; n++) webhook.send({ n })
  expect(observer.counters.of('ringcache_webhook_calls_total')).toEqual([
    { labels: { result: 'failed' }, value: 3 },
  ])
  await time.advance(140_000)
  expect(posted.slice(0, 9)).toEqual([...Array(8).fill({ n: 0 }), { n: 1 }])
  expect(JSON.stringify(observer.events.list())).toContain('hooks.test')
  expect(JSON.stringify(observer.events.list())).not.toContain('secret')
  webhook.close()
})

it('the same warning for many partitions is folded into one log line', async () => {
  const time = new VirtualTime()
  const lines: unknown[] = []
  const log = new FoldedLog({ ...silentLog, warn: (...line) => lines.push(line) }, time)
  for (let partition = 0; partition < 500; partition++)
    log.warn('lags', { partition, peer: `n${partition % 2}`, why: 'slow' })
  log.warn('other')
  await time.advance(5000)
  const details = { why: 'slow', peers: ['n0', 'n1'], partitions: 500, examples: [0, 1, 2, 3, 4] }
  expect(lines).toEqual([
    ['other', undefined],
    ['lags', details],
  ])
  expect(time.pending).toBe(0)
})
