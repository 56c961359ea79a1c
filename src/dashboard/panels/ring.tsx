/**
 * Draws the partitions around a circle, grouped by their primary. An inner band marks the partitions that lack a copy
 * or are not served. Arrows show the pending partition moves.
 */

import type { JSX } from 'preact'
import { durationText } from '../../kernel/text/figures.ts'
import type { NodeRow, Overview } from '../../wire/services/dashboard.ts'
import { colourOf, Panel } from '../parts/elements.tsx'

const RADIUS = 84
/** The gap between two arcs. All angles in this file are fractions of a full circle. */
const GAP = 0.012
/** The arc size for a node that has no partitions, as a fraction of the average arc size. */
const EMPTY_SHARE = 0.35
const LABEL_LENGTH_MAX = 11

interface Arc {
  readonly node: NodeRow
  readonly from: number
  readonly to: number
}

export function Ring({ overview: { nodes, served, moves, status } }: { overview: Overview }): JSX.Element {
  const arcs = arcsOf(nodes, status.partitions)
  const middle = (nodeId: string): number => {
    const arc = arcs.find(({ node }) => node.nodeId === nodeId)
    return arc === undefined ? 0 : (arc.from + arc.to) / 2
  }
  const { state, stepsLeft, etaMs } = status.progress
  const eta = etaMs === undefined ? '' : `, about ${durationText(etaMs)}`
  const aside =
    state === 'idle' ? 'No moves' : `${stepsLeft} steps left${state === 'paused' ? ', paused' : eta}`
  const complete = nodes.reduce((sum, node) => sum + node.primaries - node.incomplete, 0)
  return (
    <Panel title="Ring" aside={aside}>
      <svg class="ring" viewBox="-170 -116 340 232" role="img">
        <title>{`${served} of ${status.partitions} partitions are served, and ${complete} have all their copies. ${aside}.`}</title>
        <marker id="head" viewBox="0 0 6 6" refX="3" refY="3" markerWidth="4" markerHeight="4" orient="auto">
          <path d="M0 0 6 3 0 6z" />
        </marker>
        {arcs.map((arc, index) => (
          <NodeArc key={arc.node.nodeId} arc={arc} index={index} />
        ))}
        {moves.map(({ from, to, partitions, running }) => (
          <path
            key={`${from} ${to}`}
            class={running > 0 ? 'move running' : 'move'}
            d={`M${point(middle(from) + GAP, RADIUS - 18)}Q0 0 ${point(middle(to) - GAP, RADIUS - 20)}`}
            marker-end="url(#head)"
          >
            <title>{`${partitions} partitions from ${from} to ${to}`}</title>
          </path>
        ))}
        {moves.length === 0 && (
          <g class="centre">
            <text class="figure">
              {served === status.partitions ? `All ${served}` : `${served}/${status.partitions}`}
            </text>
            <text y="20">partitions served</text>
          </g>
        )}
      </svg>
      {complete < status.partitions && (
        <p class="muted">
          {served === status.partitions && 'All partitions are served. '}The inner band marks the{' '}
          {status.partitions - complete} that lack a copy.
        </p>
      )}
      {moves.length > 0 && (
        <p class="moves muted">
          {moves.slice(0, 6).map(({ from, to, partitions }) => (
            <span key={`${from} ${to}`}>{`${from} → ${to}: ${partitions}`}</span>
          ))}
        </p>
      )}
    </Panel>
  )
}

function NodeArc({ arc: { node, from, to }, index }: { arc: Arc; index: number }): JSX.Element {
  const { nodeId, primaries, incomplete, blocked, silence } = node
  const upTo = (count: number): number => from + ((to - from) * count) / primaries
  const [x, y] = point((from + to) / 2, RADIUS + 19)
  const isLost = silence !== undefined || node.state === 'failed'
  return (
    <g class={isLost ? 'lost' : undefined}>
      <title>{`${nodeId} is primary of ${primaries} partitions; ${incomplete} lack a copy, ${blocked} are not served`}</title>
      <path
        class={primaries === 0 || isLost ? 'arc hollow' : 'arc'}
        d={arcPath(from, to, RADIUS)}
        style={{ stroke: isLost ? 'var(--critical)' : colourOf(index) }}
      />
      {incomplete > 0 && <path class="band warning" d={arcPath(from, upTo(incomplete), RADIUS - 12)} />}
      {blocked > 0 && <path class="band critical" d={arcPath(from, upTo(blocked), RADIUS - 12)} />}
      <text x={x} y={y + 4} text-anchor={Math.abs(x) < 15 ? 'middle' : x > 0 ? 'start' : 'end'}>
        {nodeId.length > LABEL_LENGTH_MAX ? `…${nodeId.slice(1 - LABEL_LENGTH_MAX)}` : nodeId}
      </text>
    </g>
  )
}

function arcsOf(nodes: readonly NodeRow[], partitions: number): Arc[] {
  const sizeOf = (node: NodeRow): number =>
    Math.max(node.primaries, (EMPTY_SHARE * partitions) / nodes.length)
  const total = nodes.reduce((sum, node) => sum + sizeOf(node), 0)
  const gap = Math.min(GAP, 0.2 / nodes.length)
  let at = 0
  return nodes.map((node) => {
    const from = at
    at += sizeOf(node) / total
    return { node, from: from + gap / 2, to: at - gap / 2 }
  })
}

function point(turns: number, radius: number): [number, number] {
  return [radius * Math.sin(turns * 2 * Math.PI), -radius * Math.cos(turns * 2 * Math.PI)]
}

function arcPath(from: number, to: number, radius: number): string {
  return `M${point(from, radius)}A${radius} ${radius} 0 ${Number(to - from > 0.5)} 1 ${point(to, radius)}`
}
