/** The views of slow calls, clients and events. */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { countText, durationText, sizeText } from '../../kernel/text/figures.ts'
import { escapeControlCharacters } from '../../kernel/text/one-line.ts'
import { callText } from '../../wire/operation-names.ts'
import type { SlowCause } from '../../wire/services/admin-inspection.ts'
import type { Overview } from '../../wire/services/dashboard.ts'
import { request, usePoll } from '../api.ts'
import { Badge, Gaps, Name, Panel, Table, Time, type Tone } from '../parts/elements.tsx'

const PERIOD_MS = 2_000

const CAUSES: Readonly<Record<SlowCause, string>> = {
  stall: 'The node stalled',
  size: 'Large value',
  queue: 'Waited behind other calls',
  replicas: 'Waited for copies or near caches',
  work: 'Much work',
}
const TONES: Readonly<Record<string, Tone>> = { error: 'critical', warning: 'warning' }

export function SlowCalls({ overview: { nowMs } }: { overview: Overview }): JSX.Element {
  const polled = usePoll(() => request('slow'), PERIOD_MS)
  return (
    <Panel title="Slow calls" aside="Time inside the node, newest first">
      <Gaps of={polled} />
      <Table
        label="slow calls"
        rows={polled.data?.rows}
        empty="No call has been slow."
        columns={[
          ['When', ({ timeMs }) => <Time ms={timeMs} nowMs={nowMs} />],
          ['Took', ({ durationMs }) => <b>{durationText(durationMs)}</b>, 'number'],
          ['Cause', ({ cause, stalledBy }) => `${CAUSES[cause]}${stalledBy ? ` (${stalledBy})` : ''}`],
          ['Node', ({ nodeId }) => nodeId],
          ['Operation', callText],
          ['Region', ({ region }) => region],
          ['Key', ({ key, hidden }) => <Name text={hidden ? undefined : key} />, 'prose'],
          ['Size', ({ bytes }) => (bytes > 0 ? sizeText(bytes) : undefined), 'number'],
          ['Client', ({ client, address }) => <Name text={client || address} />],
          ['Calls', ({ count }) => countText(count), 'number'],
        ]}
      />
    </Panel>
  )
}

export function Clients({ overview: { nowMs } }: { overview: Overview }): JSX.Element {
  const polled = usePoll(() => request('clients'), PERIOD_MS)
  return (
    <Panel title="Clients" aside="Busiest first">
      <Gaps of={polled} />
      <Table
        label="clients"
        rows={polled.data?.rows}
        empty="No client is connected."
        columns={[
          ['Name', ({ name }) => (name ? <Name text={name} /> : undefined), 'prose'],
          ['Op/s', ({ perSecond }) => countText(perSecond), 'number'],
          ['Address', ({ address }) => address],
          ['Identity', ({ identity }) => <Name text={identity} />],
          ['Connected', ({ connectedMs }) => <Time ms={nowMs - connectedMs} nowMs={nowMs} />],
          ['Path', ({ path, relay }) => (relay ? 'relayed' : path || 'http2')],
          ['Relay', ({ relay }) => relay || undefined],
          ['Protocol', ({ protocolVersion }) => protocolVersion, 'number'],
        ]}
      />
    </Panel>
  )
}

export function Events({ overview: { nowMs } }: { overview: Overview }): JSX.Element {
  const polled = usePoll(() => request('events'), PERIOD_MS)
  const [isFiltered, setFiltered] = useState(false)
  const filter = (
    <button type="button" aria-pressed={isFiltered} onClick={() => setFiltered(!isFiltered)}>
      Only warnings and errors
    </button>
  )
  return (
    <Panel title="Events" aside={filter}>
      <Gaps of={polled} />
      <Table
        label="events"
        rows={polled.data?.rows.filter(({ severity }) => !isFiltered || severity !== 'info')}
        empty="There are no such events."
        columns={[
          ['When', ({ lastMs }) => <Time ms={lastMs} nowMs={nowMs} />],
          ['Severity', ({ severity }) => <Badge tone={TONES[severity] ?? 'info'}>{severity}</Badge>],
          ['Message', ({ message }) => escapeControlCharacters(message), 'prose'],
          ['Kind', ({ kind }) => <code>{kind}</code>],
          ['Reported by', ({ nodeId }) => nodeId],
          ['Times', ({ count }) => countText(count), 'number'],
        ]}
      />
    </Panel>
  )
}
