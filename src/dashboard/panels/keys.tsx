/**
 * The Keys view: the key inspector, a key search, and the tables of hot and big keys. Clicking a key opens it in the
 * inspector.
 */

import type { JSX } from 'preact'
import { useRef, useState } from 'preact/hooks'
import { countText, percentText, sizeText } from '../../kernel/text/figures.ts'
import { escapeExceptNewlines } from '../../kernel/text/one-line.ts'
import type { KeyMessage } from '../../wire/services/admin-inspection.ts'
import type { InspectedKey, Overview } from '../../wire/services/dashboard.ts'
import { LONG_TIMEOUT_MS, type Polled, request, usePoll } from '../api.ts'
import { Gaps, Meter, Name, Panel, Table, Time } from '../parts/elements.tsx'
import { KeyForm, type TypedKey } from '../parts/key-form.tsx'
import { KeyList } from './key-list.tsx'

const PERIOD_MS = 2_000

export function Keys({ overview: { regions, nowMs } }: { overview: Overview }): JSX.Element {
  const hot = usePoll(() => request('hot'), PERIOD_MS)
  const big = usePoll(() => request('big'), PERIOD_MS)
  const [asked, setAsked] = useState({ region: regions[0]?.name ?? '', key: '' })
  const [found, setFound] = useState<Polled<InspectedKey>>({})
  const field = useRef<HTMLInputElement>(null)
  const newest = useRef(0)
  const inspect = ({ region, key }: TypedKey): void => {
    const number = ++newest.current
    setAsked({ region, key })
    field.current?.focus()
    void request('key', Object.entries({ region, key }), LONG_TIMEOUT_MS).then((answer) => {
      if (number === newest.current) setFound(answer)
    })
  }
  const link = (row: KeyMessage): JSX.Element =>
    row.hidden ? (
      <Name text={undefined} />
    ) : (
      <button type="button" class="link" onClick={() => inspect(row)}>
        <Name text={row.key} />
      </button>
    )
  return (
    <>
      <Panel title="Key inspector" aside="A look-up counts as a read">
        <KeyForm
          regions={regions}
          label="Key"
          action="Inspect"
          value={asked}
          isRequired
          field={field}
          onChange={setAsked}
          onSubmit={inspect}
        />
        {found.failure && (
          <p class="gap" role="alert">
            {found.failure.message}
          </p>
        )}
        {found.data && <Inspected found={found.data} nowMs={nowMs} />}
      </Panel>
      <KeyList regions={regions} link={link} />
      <div class="pair">
        <Panel title="Hot keys" aside="Estimated over 10 s, with near caches">
          <Gaps of={hot} />
          <Table
            label="hot keys"
            rows={hot.data?.rows}
            empty="No key is requested often."
            columns={[
              ['Key', link, 'prose'],
              [
                'Requests/s',
                ({ perMinute }) => (
                  <Meter share={perMinute / (hot.data?.rows[0]?.perMinute ?? 1)}>
                    {countText(perMinute / 60)}
                  </Meter>
                ),
                'number',
              ],
              ['Near', (row) => percentText(row.nearHitsPerMinute / (row.perMinute || 1)), 'number'],
              ['Region', ({ region }) => region],
              ['Node', ({ nodeId }) => nodeId],
              ['Client', ({ client }) => <Name text={client} />],
            ]}
          />
        </Panel>
        <Panel title="Big keys" aside="Values as stored">
          <Gaps of={big} />
          <Table
            label="big keys"
            rows={big.data?.rows}
            empty="No entry has been found."
            columns={[
              ['Key', link, 'prose'],
              [
                'Size',
                ({ bytes }) => (
                  <Meter share={bytes / (big.data?.rows[0]?.bytes ?? 1)}>{sizeText(bytes)}</Meter>
                ),
                'number',
              ],
              ['Region', ({ region }) => region],
              ['Node', ({ nodeId }) => nodeId],
            ]}
          />
        </Panel>
      </div>
    </>
  )
}

function Inspected({ found, nowMs }: { found: InspectedKey; nowMs: number }): JSX.Element {
  const { key, partition, copies, entry } = found
  const facts = {
    Key: <Name text={key} />,
    [`Partition ${partition}`]: copies
      .map((nodeId, at) => (at === 0 ? `${nodeId} (primary)` : nodeId))
      .join(', '),
    ...(entry && {
      Value: `${sizeText(entry.bytes)}, ${entry.encoding}`,
      Version: entry.version,
      Created: <Time ms={entry.createdMs} nowMs={nowMs} />,
      [entry.isStale ? 'Became stale' : 'Expires']: entry.expiresMs ? (
        <Time ms={entry.expiresMs} nowMs={nowMs} />
      ) : (
        'never'
      ),
      Tags: entry.tags.length > 0 ? <Name text={entry.tags.join(', ')} /> : 'none',
    }),
  }
  return (
    <>
      <dl class="facts">
        {Object.entries(facts).map(([title, fact]) => (
          <div key={title}>
            <dt>{title}</dt>
            <dd>{fact}</dd>
          </div>
        ))}
      </dl>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll a long value */}
      <pre tabIndex={0}>
        {entry ? escapeExceptNewlines(entry.preview) : 'There is no entry with this key.'}
      </pre>
    </>
  )
}
