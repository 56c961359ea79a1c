/** Shows the load of the cluster: the totals, charts of the last hour for each region, and the table of regions. */

import type { JSX } from 'preact'
import { useMemo, useState } from 'preact/hooks'
import { applicationHitRatio } from '../../kernel/hit-ratio.ts'
import { countText, durationText, percentText, sizeText } from '../../kernel/text/figures.ts'
import {
  CHARTED_REGIONS_MAX,
  HISTORY_STEPS,
  type History,
  type Overview,
  type RegionLoad,
  STEP_MS,
} from '../../wire/services/dashboard.ts'
import { type Polled, request, usePoll } from '../api.ts'
import { Chart, type ChartProps } from '../parts/chart.tsx'
import { Gaps, Meter, Panel, Swatch, Table } from '../parts/elements.tsx'

const RANGES_MS = [5 * 60_000, 15 * 60_000, HISTORY_STEPS * STEP_MS]
/** Each poll fetches this many of the newest data points again, because slow nodes may add their data late. */
const OVERLAP_STEPS = 3

type Figure = (load: RegionLoad) => number | null

const rate = ({ hits, misses, writes }: RegionLoad): number => hits + misses + writes
const hitRatio: Figure = (load) => applicationHitRatio(load) ?? null
const nodeHitRatio: Figure = ({ hits, misses }) => (hits + misses > 0 ? hits / (hits + misses) : null)
const errorShare: Figure = (load) =>
  rate(load) + load.errors > 0 ? load.errors / (rate(load) + load.errors) : null
const latency: Figure = ({ p99Ms }) => p99Ms || null
const shown = (value: number | null, text: (value: number) => string) => (value === null ? '–' : text(value))

const CHARTS: readonly (Omit<ChartProps, 'names' | 'data'> & { readonly figure: Figure })[] = [
  { title: 'Operations', aside: 'per second', figure: rate, text: countText },
  { title: 'Errors', aside: 'per second', figure: ({ errors }) => errors, text: countText },
  { title: 'Hit ratio', aside: 'with near caches', figure: hitRatio, text: percentText, scale: 'share' },
  { title: 'Latency', aside: 'p99, slowest node', figure: latency, text: durationText },
  { title: 'Memory', aside: 'one copy', figure: ({ bytes }) => bytes, text: sizeText, scale: 'bytes' },
]

export function Totals({ overview: { total, nodes, regions } }: { overview: Overview }): JSX.Element {
  const loads = nodes.flatMap(({ load }) => load ?? [])
  const sum = (values: number[]): number => values.reduce((a, b) => a + b, 0)
  const limit = sizeText(sum(loads.map(({ limitBytes }) => limitBytes)))
  const totals = [
    ['Operations', `${countText(rate(total))}/s`, `${countText(total.writes)} writes/s`],
    ['Errors', shown(errorShare(total), percentText), `${countText(total.errors)} calls/s`],
    [
      'Hit ratio',
      shown(hitRatio(total), percentText),
      `${shown(nodeHitRatio(total), percentText)} at the nodes`,
    ],
    ['Latency, p99', shown(latency(total), durationText), 'inside the nodes'],
    ['Entries', countText(sum(regions.map(({ entries }) => entries))), sizeText(total.bytes)],
    ['Memory', sizeText(sum(loads.map(({ memoryBytes }) => memoryBytes))), `of ${limit}`],
    ['Nodes', `${nodes.filter(({ silence }) => !silence).length} of ${nodes.length}`, 'answer'],
  ]
  return (
    <dl class="panel totals">
      {totals.map(([title, figure, detail]) => (
        <div key={title}>
          <dt>{title}</dt>
          <dd>
            <b>{figure}</b> {detail}
          </dd>
        </div>
      ))}
    </dl>
  )
}

export function Traffic({ overview: { regions } }: { overview: Overview }): JSX.Element {
  const [rangeMs, setRangeMs] = useState(HISTORY_STEPS * STEP_MS)
  const [chosen, setChosen] = useState('')
  const [largest] = useState(() =>
    regions.toSorted((a, b) => b.load.bytes - a.load.bytes).map(({ name }) => name),
  )
  const all = regions.map(({ name }) => name)
  const usual = all.length > CHARTED_REGIONS_MAX ? largest.slice(0, CHARTED_REGIONS_MAX) : all
  const wanted = chosen === '' ? usual : [chosen]
  const polled = usePoll<History>((known) => extend(known, wanted), STEP_MS / 2, wanted.join())
  const names = polled.data?.regions ?? []
  const charts = useMemo(() => {
    const steps = polled.data?.steps.slice(-rangeMs / STEP_MS) ?? []
    return CHARTS.map(({ figure, ...chart }) => {
      const lines = names.map((_, at) => steps.map(({ loads }) => (loads[at] ? figure(loads[at]) : null)))
      return (
        <Chart key={chart.title} {...chart} names={names} data={[steps.map(({ atMs }) => atMs), ...lines]} />
      )
    })
  }, [polled.data, rangeMs])
  return (
    <>
      <div class="heading">
        <h2>Load by region</h2>
        <div class="tools">
          <select
            aria-label="Regions in the charts"
            onChange={(event) => setChosen(event.currentTarget.value)}
          >
            <option value="">{usual === all ? 'All regions' : 'Largest regions'}</option>
            {all.map((name) => (
              <option key={name}>{name}</option>
            ))}
          </select>
          {RANGES_MS.map((ms) => (
            <button key={ms} type="button" aria-pressed={ms === rangeMs} onClick={() => setRangeMs(ms)}>
              {durationText(ms)}
            </button>
          ))}
        </div>
      </div>
      <Gaps of={polled} />
      <div class="charts">{charts}</div>
      <Panel title="Regions">
        <Table
          label="regions"
          rows={regions}
          empty=""
          columns={[
            [
              'Region',
              ({ name }) => (
                <b>
                  <Swatch index={names.indexOf(name)} />
                  {name}
                </b>
              ),
            ],
            ['Op/s', ({ load }) => countText(rate(load)), 'number'],
            ['Errors', ({ load }) => shown(errorShare(load), percentText), 'number'],
            ['Hit ratio', ({ load }) => shown(hitRatio(load), percentText), 'number'],
            ['At nodes', ({ load }) => shown(nodeHitRatio(load), percentText), 'number'],
            ['p99', ({ load }) => shown(latency(load), durationText), 'number'],
            ['Evictions/s', ({ load }) => countText(load.evictions), 'number'],
            ['Entries', ({ entries }) => countText(entries), 'number'],
            [
              'Size',
              ({ load: { bytes }, sizeBytes }) =>
                sizeBytes === 0 ? (
                  sizeText(bytes)
                ) : (
                  <Meter share={bytes / sizeBytes}>
                    {sizeText(bytes)} <span class="muted">of {sizeText(sizeBytes)}</span>
                  </Meter>
                ),
              'number',
            ],
            ['TTL', ({ ttlMs }) => (ttlMs > 0 ? durationText(ttlMs) : undefined), 'number'],
            ['Policy', ({ policy }) => policy],
            ['Group', ({ group }) => group],
          ]}
        />
      </Panel>
    </>
  )
}

/**
 * Fetches only the new data points and appends them to the known history. Old points are not reloaded, so an open page
 * keeps showing the past traffic of a node that has since died.
 */
async function extend(known: History | undefined, regions: readonly string[]): Promise<Polled<History>> {
  const kept = known?.steps.slice(0, -OVERLAP_STEPS) ?? []
  const query = [['after', String(kept.at(-1)?.atMs ?? 0)], ...regions.map((name) => ['region', name])]
  const answer = await request('history', query)
  if (answer.data === undefined) return answer
  return { data: { ...answer.data, steps: [...kept, ...answer.data.steps].slice(-HISTORY_STEPS) } }
}
