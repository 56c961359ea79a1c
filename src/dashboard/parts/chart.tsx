/** A line chart over time. The cursors of all charts move together. */

import type { JSX } from 'preact'
import { useEffect, useRef } from 'preact/hooks'
import Plot from 'uplot'
import { Panel } from './elements.tsx'

const HEIGHT = 150
const BINARY_STEPS = Array.from({ length: 44 }, (_, power) => 2 ** power)

export interface ChartProps {
  readonly title: string
  readonly aside: string
  readonly names: readonly string[]
  /** An array of times in milliseconds, followed by one array of values for each entry of `names`. */
  readonly data: Plot.AlignedData
  readonly text: (value: number) => string
  readonly scale?: 'share' | 'bytes'
}

export function Chart(props: ChartProps): JSX.Element {
  const { title, aside, names, data } = props
  const box = useRef<HTMLDivElement>(null)
  const plot = useRef<Plot | undefined>(undefined)
  useEffect(() => {
    const element = box.current
    if (element === null) return
    const made = new Plot(optionsOf(props, element.clientWidth), data, element)
    const resizes = new ResizeObserver(() => made.setSize({ width: element.clientWidth, height: HEIGHT }))
    const themes = new MutationObserver(() => made.redraw(false))
    resizes.observe(element)
    themes.observe(document.documentElement, { attributes: true })
    plot.current = made
    return () => {
      resizes.disconnect()
      themes.disconnect()
      made.destroy()
    }
  }, [names.join()])
  useEffect(() => plot.current?.setData(data), [data])
  return (
    <Panel title={title} aside={aside}>
      <div class="chart" ref={box} />
    </Panel>
  )
}

function optionsOf({ names, text, scale }: ChartProps, width: number): Plot.Options {
  const colour = (name: string) => () => getComputedStyle(document.body).getPropertyValue(`--${name}`)
  const axis = { stroke: colour('muted'), ticks: { show: false }, font: `11px ${colour('font')()}` }
  const clock = (ms: number, stepMs: number): string =>
    new Date(ms).toTimeString().slice(0, stepMs < 60_000 ? 8 : 5)
  /** Returns the value that the legend shows: the value under the cursor, or the newest value if there is no cursor. */
  const at = (plot: Plot, series: number, index: number | null) => plot.data[series]?.at(index ?? -1) ?? null
  return {
    width,
    height: HEIGHT,
    ms: 1,
    padding: [8, 24, 0, 0],
    cursor: { y: false, drag: { x: false }, sync: { key: 'time' } },
    legend: { markers: { width: 0, fill: (_, series) => `var(--series-${series - 1})` } },
    scales: {
      x: { range: timeRange },
      y: { range: (_, __, max) => [0, scale === 'share' ? 1 : (max || 1) * 1.15] },
    },
    axes: [
      {
        ...axis,
        size: 24,
        space: 70,
        grid: { show: false },
        values: (_, times, __, ___, stepMs) => times.map((ms) => clock(ms, stepMs)),
      },
      {
        ...axis,
        size: 56,
        grid: { stroke: colour('line'), width: 1 },
        values: (_, values) => values.map(text),
        ...(scale === 'bytes' && { incrs: BINARY_STEPS }),
      },
    ],
    series: [
      { label: 'At', value: (plot, _, series, index) => clock(at(plot, series, index) ?? 0, 0) },
      ...names.map(
        (label, index): Plot.Series => ({
          label,
          stroke: colour(`series-${index}`),
          width: 1.5,
          points: { show: false, filter: (plot, series) => isolatedIndices(plot.data[series] ?? []) },
          value: (plot, _, series, index) => {
            const value = at(plot, series, index)
            return value === null ? '–' : text(value)
          },
        }),
      ),
    ],
  }
}

/**
 * Returns the range of the time axis. If there is only one data point, the axis shows the minute before that point. By
 * default, uPlot would extend the axis into the future.
 */
function timeRange({ data: [times] }: Plot, minMs: number, maxMs: number): Plot.Range.MinMax {
  const [only] = times.length === 1 ? times : []
  return only === undefined ? [minMs, maxMs] : [only - 60_000, only]
}

/** Returns the indices of values that have a gap on both sides. No line reaches them, so they are drawn as points. */
function isolatedIndices(values: ArrayLike<number | null | undefined>): number[] {
  const has = (at: number): boolean => typeof values[at] === 'number'
  return Array.from(values, (_, at) => at).filter((at) => has(at) && !has(at - 1) && !has(at + 1))
}
