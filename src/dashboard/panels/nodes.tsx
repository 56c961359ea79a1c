/** The table of nodes. */

import type { JSX } from 'preact'
import { countText, durationText, sizeText } from '../../kernel/text/figures.ts'
import type { NodeRow, Overview } from '../../wire/services/dashboard.ts'
import { Badge, Meter, Panel, Swatch, Table } from '../parts/elements.tsx'

export function Nodes({ overview: { nodes, status } }: { overview: Overview }): JSX.Element {
  return (
    <Panel title="Nodes" aside={`Epoch ${status.epoch} · voters ${status.voters.join(', ')}`}>
      <Table
        label="nodes"
        rows={nodes}
        empty=""
        columns={[
          [
            'Node',
            (node) => (
              <b>
                <Swatch index={nodes.indexOf(node)} />
                {node.nodeId}
              </b>
            ),
          ],
          ['State', stateOf],
          ['Primary', ({ primaries }) => primaries, 'number'],
          [
            'Follower',
            ({ backups, learners }) => (learners > 0 ? `${backups} + ${learners}` : backups),
            'number',
          ],
          ['Op/s', ({ load }) => load && countText(load.perSecond), 'number'],
          ['Longest pause', ({ load }) => load && durationText(Math.round(load.pauseMs)), 'number'],
          [
            'Memory',
            ({ load }) =>
              load && (
                <Meter share={load.memoryBytes / load.limitBytes}>
                  {sizeText(load.memoryBytes)} <span class="muted">of {sizeText(load.limitBytes)}</span>
                </Meter>
              ),
            'number',
          ],
          ['Version', ({ version }) => version],
          ['Address', ({ address }) => address],
          ['Zone', ({ zone }) => zone || undefined],
        ]}
      />
    </Panel>
  )
}

function stateOf({ state, silence, drained, load }: NodeRow): JSX.Element {
  if (silence === 'unreachable') return <Badge tone="critical">Down</Badge>
  if (silence === 'stalled') return <Badge tone="critical">Stalled</Badge>
  if (state === 'failed') return <Badge tone="warning">Rejoining</Badge>
  if (state === 'leaving' || drained)
    return <Badge tone="info">{state === 'leaving' ? 'Leaving' : 'Drained'}</Badge>
  return <Badge tone="good">{load ? 'Up' : 'Up, no figures'}</Badge>
}
