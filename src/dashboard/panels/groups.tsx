/** The table of placement groups. */

import type { JSX } from 'preact'
import { escapeControlCharacters } from '../../kernel/text/one-line.ts'
import type { GroupMessage } from '../../wire/services/admin.ts'
import type { Overview } from '../../wire/services/dashboard.ts'
import { Badge, Panel, Table } from '../parts/elements.tsx'

export function Groups({ overview: { groups } }: { overview: Overview }): JSX.Element {
  return (
    <Panel title="Placement groups" aside="Where the copies of each region are">
      <Table
        label="placement groups"
        rows={groups}
        empty=""
        columns={[
          ['Group', ({ name }) => <b>{name}</b>],
          ['Copies', ({ factor }) => factor, 'number'],
          ['Partitions', ({ partitions }) => partitions, 'number'],
          ['Nodes', ({ nodes }) => nodes.join(', ') || 'all', 'prose'],
          ['Regions', ({ regions }) => regions.join(', ') || undefined, 'prose'],
          ['State', stateOf, 'prose'],
        ]}
      />
    </Panel>
  )
}

function stateOf({ partitionsLeft, obstacle }: GroupMessage): JSX.Element {
  if (partitionsLeft === 0) return <Badge tone="good">In place</Badge>
  return (
    <>
      <Badge tone={obstacle === '' ? 'info' : 'warning'}>{partitionsLeft} not in place</Badge>{' '}
      {escapeControlCharacters(obstacle).replaceAll('`', '')}
    </>
  )
}
