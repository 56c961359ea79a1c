/** The view of backups, their schedule, and the snapshots on the nodes' disks. */

import type { JSX } from 'preact'
import { countText, sizeText } from '../../kernel/text/figures.ts'
import type { Overview } from '../../wire/services/dashboard.ts'
import { LONG_TIMEOUT_MS, request, usePoll } from '../api.ts'
import { Badge, Command, Panel, Table, Time } from '../parts/elements.tsx'

/** The polling period, which is long because each poll lists the backup store. */
const PERIOD_MS = 60_000

export function Backups({ overview: { nowMs, nodes } }: { overview: Overview }): JSX.Element {
  const { data, failure } = usePoll(() => request('backups', [], LONG_TIMEOUT_MS), PERIOD_MS)
  const stored = data?.stored ?? failure?.message
  const at = (ms: number | undefined) => (ms === undefined ? undefined : <Time ms={ms} nowMs={nowMs} />)
  const state = (text: string) => (
    <Badge tone={/^(complete|done)$/.test(text) ? 'good' : 'warning'}>{text}</Badge>
  )
  return (
    <div class="pair">
      <Panel title="Backups" aside="In the configured location">
        <Table
          label="backups"
          rows={typeof stored === 'string' ? [] : stored}
          empty={typeof stored === 'string' ? stored : <Command text="ringcache backup create" />}
          columns={[
            ['Name', ({ name }) => <b>{name}</b>],
            ['State', (backup) => state(backup.state)],
            ['Started', ({ startedMs }) => at(startedMs)],
            ['Entries', ({ entries }) => countText(entries), 'number'],
            ['Size', ({ storedBytes }) => sizeText(storedBytes), 'number'],
          ]}
        />
      </Panel>
      <Panel title="Snapshots" aside="The newest on each node's disk">
        <Table
          label="snapshots"
          rows={nodes.flatMap(({ nodeId, load }) => (load?.snapshot ? { nodeId, ...load.snapshot } : []))}
          empty="No node has a snapshot."
          columns={[
            ['Node', ({ nodeId }) => <b>{nodeId}</b>],
            ['Finished', ({ atMs }) => at(atMs)],
            ['Entries', ({ entries }) => countText(entries), 'number'],
            ['Written', ({ bytes }) => sizeText(bytes), 'number'],
          ]}
        />
      </Panel>
      <Panel title="Scheduled jobs">
        <Table
          label="jobs"
          rows={data?.jobs}
          empty={<Command text="ringcache backup schedule '0 3 * * *'" />}
          columns={[
            ['Job', ({ definition }) => <b>{definition.name}</b>],
            ['Schedule', ({ definition }) => <code>{definition.schedule}</code>],
            ['Next', ({ nextMs }) => at(nextMs)],
            ['Done', ({ done }) => done, 'number'],
            ['Failed', ({ failed }) => failed, 'number'],
            ['Missed', ({ missed }) => missed, 'number'],
          ]}
        />
      </Panel>
      <Panel title="Recent runs">
        <Table
          label="runs"
          rows={data?.runs}
          empty="No job has run yet."
          columns={[
            ['Job', ({ job }) => <b>{job}</b>],
            ['Outcome', ({ outcome }) => state(outcome)],
            ['Ended', ({ endedMs }) => at(endedMs)],
            ['Result', ({ result }) => result, 'prose'],
          ]}
        />
      </Panel>
    </div>
  )
}
