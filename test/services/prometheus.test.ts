/** Tests the monitoring files in deploy/ with a real Prometheus and three node processes. */

import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { parse, stringify } from 'yaml'
import { connectAdmin } from '../../src/admin/connect.ts'
import { connect } from '../../src/client/connect.ts'
import { NO_SITES } from '../../src/topology/sites.ts'
import { findProgram, ServerProcess } from '../harness/databases/server-process.ts'
import { startNodeProcesses } from '../harness/node-processes.ts'
import { untilBalanced } from '../support/clusters/balance.ts'
import { PATIENT } from '../support/runner/patience.ts'
import { ALERT_SCENARIOS } from './prometheus-troubles.ts'

const PORT = 21_310
const PROMETHEUS = '127.0.0.1:21319'
const DEPLOY = join(import.meta.dirname, '../../deploy')
const program = findProgram('prometheus') ?? ''
const shipped = (name: string): string => readFileSync(join(DEPLOY, name), 'utf8')
const promtool = (args: string[], input = ''): string =>
  execFileSync('promtool', args, { input, encoding: 'utf8' })
const RULES: { alert: string; expr: string }[] = parse(shipped('prometheus-alerts.yml')).groups[0].rules

async function query(expression: string): Promise<number[]> {
  const response = await fetch(`http://${PROMETHEUS}/api/v1/query?query=${encodeURIComponent(expression)}`)
  const { data } = (await response.json()) as { data: { result: { value: [number, string] }[] } }
  return data.result.map(({ value }) => Number(value[1]))
}

/**
 * Starts Prometheus with the shipped configuration and alert rules, changed to use this test's ports and shorter
 * intervals.
 */
async function startPrometheus(): Promise<void> {
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-prometheus-'))
  const config = shipped('prometheus.yml')
    .replaceAll('15s', '1s')
    .replaceAll(/:750(\d)/g, (_, n) => `:${PORT + 3 + Number(n)}`)
  writeFileSync(join(folder, 'prometheus.yml'), config)
  writeFileSync(
    join(folder, 'prometheus-alerts.yml'),
    shipped('prometheus-alerts.yml').replaceAll('for: 1m', 'for: 1s'),
  )
  const args = [
    '--config.file=prometheus.yml',
    '--storage.tsdb.path=data',
    `--web.listen-address=${PROMETHEUS}`,
  ]
  const server = new ServerProcess({
    program,
    args,
    folder,
    killSignal: 'SIGKILL',
    probe: async () => void (await query('up')),
  })
  onTestFinished(() => server.stop())
  await server.start()
}

it.skipIf(program === '')('promtool accepts the configuration, and the rules pass their tests', () => {
  expect(promtool(['check', 'config', join(DEPLOY, 'prometheus.yml')])).toContain('SUCCESS')
  expect(promtool(['test', 'rules', join(import.meta.dirname, 'prometheus-alerts.test.yml')])).toContain(
    'SUCCESS',
  )
})

it.skipIf(program === '')('each simulated problem fires its own alert and no other alert', () => {
  expect(new Set(ALERT_SCENARIOS.map(([alert]) => alert))).toEqual(new Set(RULES.map(({ alert }) => alert)))
  const expr = 'count by (alertname) (ALERTS{alertstate="firing"})'
  const tests = ALERT_SCENARIOS.map(([alert, series]) => ({
    interval: '1m',
    input_series: Object.entries(series).map(([selector, values]) => ({
      series: selector.replace(/\}$/, ',').replace(/^\w+$/, '$&{').concat('job="ringcache",instance="a"}'),
      values,
    })),
    promql_expr_test: [
      { expr, eval_time: '0m', exp_samples: [] },
      { expr, eval_time: '20m', exp_samples: [{ labels: `{alertname="${alert}"}`, value: 1 }] },
    ],
  }))
  const file = join(mkdtempSync(join(tmpdir(), 'ringcache-prometheus-')), 'troubles.yml')
  writeFileSync(file, stringify({ rule_files: [join(DEPLOY, 'prometheus-alerts.yml')], tests }))
  expect(promtool(['test', 'rules', file])).toContain('SUCCESS')
})

it.skipIf(program === '')(
  'all dashboard queries and alert metrics return data, and killing a node fires an alert',
  async () => {
    const nodes = [1, 2, 3].map((n) => ({
      id: `node${n}`,
      address: `127.0.0.1:${PORT + n - 1}`,
      http: `127.0.0.1:${PORT + 3 + n}`,
    }))
    await startPrometheus()
    await using cluster = await startNodeProcesses(PORT, 3, {
      nodes,
      replication: { partitions: 32 },
      snapshots: { interval: '10s' },
      regions: { orders: { write: 'behind' } },
    })
    await using cache = await connect({ ...PATIENT, nodes: cluster.addresses })
    // Register a second site, so that the metrics for cross-site replication exist. The metrics appear even though that
    // site sends nothing.
    await using admin = await connectAdmin({ ...PATIENT, nodes: cluster.addresses })
    const members = [(await admin.sites.list()).clusterId, 'ff'].map((clusterId, i) => ({
      name: `site${i}`,
      clusterId,
      id: i + 1,
      address: '',
    }))
    await admin.sites.change('default', 0, { ...NO_SITES, site: 'site0', members, version: 2 })
    await expect.poll(() => query('sum(up)'), { interval: 250 }).toEqual([3])

    const { panels } = JSON.parse(shipped('grafana-dashboard.json')) as {
      panels: { targets: { expr: string }[] }[]
    }
    // Also query every series that an alert uses. These series must exist while the cluster is healthy, because
    // Prometheus sees no increase in a counter that first appears at the time of a failure.
    const selectors = RULES.flatMap(({ expr }) => expr.match(/ringcache_\w+(\{.*?\})?/g) ?? [])
    const expressions = [...panels.flatMap(({ targets }) => targets.map(({ expr }) => expr)), ...selectors]
    expect(expressions.length).toBeGreaterThan(10)
    const withoutData = async (): Promise<string[]> => {
      for (let i = 0; i < 20; i++) await Promise.all([cache.set(`key-${i}`, i), cache.get(`key-${i}`)])
      const results = await Promise.all(
        expressions.map((one) =>
          query(one.replaceAll('$job', 'ringcache').replaceAll('$__rate_interval', '1m')),
        ),
      )
      return expressions.filter((_, i) => !results[i]?.some(Number.isFinite))
    }
    await expect.poll(withoutData, { interval: 500 }).toEqual([])
    const text = await (await fetch(`http://${nodes[0]?.http}/metrics`)).text()
    expect(promtool(['check', 'metrics'], text)).toBe('')

    const firing = 'ALERTS{alertname="RingcacheNodeDown",alertstate="firing"}'
    expect(await query(firing)).toEqual([])
    await untilBalanced(cluster.addresses)
    await cluster.kill('node3')
    await expect.poll(() => query(firing), { interval: 250 }).toEqual([1])
    expect((await query('sum(ringcache_takeovers_total)'))[0]).toBeGreaterThan(0)
  },
)
