/**
 * Shows the benefit of more memory. For each region that receives reads, the panel lists the estimated hit ratio at
 * four memory sizes.
 */

import type { JSX } from 'preact'
import { countText, percentText, sizeText } from '../../kernel/text/figures.ts'
import type { AdvisedSize, RegionAdvice } from '../../wire/services/admin-curves.ts'
import { request, usePoll } from '../api.ts'
import { Gaps, Panel } from '../parts/elements.tsx'

const ADVICE_MS = 5_000
const FACTORS: Readonly<Record<number, string>> = { 0.5: 'Half', 1: 'Now', 2: 'Twice', 4: 'Four times' }

export function Advice(): JSX.Element {
  const polled = usePoll(() => request('advice'), ADVICE_MS)
  const rows = polled.data?.rows
  return (
    <Panel title="What more memory would buy" aside="hit ratio by size, estimated from recent reads">
      <Gaps of={polled} />
      {rows?.length ? (
        <div class="curves">
          {rows.map((advice) => (
            <Curve key={advice.region} {...advice} />
          ))}
          <p class="muted">
            These ratios cover the recent reads that reached the nodes. A region's own hit ratio can differ,
            because it covers another period and includes near caches.
          </p>
        </div>
      ) : (
        <p class="empty">{rows === undefined ? 'Loading …' : 'No region was read lately.'}</p>
      )}
    </Panel>
  )
}

function Curve({ region, sizes, summary, notes }: RegionAdvice): JSX.Element {
  return (
    <div class="curve">
      <h3>{region}</h3>
      {sizes.length > 0 && (
        <table aria-label={`Hit ratio of ${region} by size`}>
          <tbody>
            {sizes.map((size) => (
              <tr key={size.factor} class={size.factor === 1 ? 'present' : undefined}>
                <th scope="row">{FACTORS[size.factor]}</th>
                <td class="muted">{limitsText(size)}</td>
                <td class="bar">
                  <i>
                    <i style={{ width: `${100 * size.hitRatio}%` }} />
                  </i>
                </td>
                <td class="number">{percentText(size.hitRatio)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      <p>{summary}</p>
      {notes.map((note) => (
        <p key={note} class="muted">
          {note}
        </p>
      ))}
    </div>
  )
}

function limitsText({ bytes, entries }: AdvisedSize): string {
  if (entries === 0) return sizeText(bytes)
  return `${bytes === 0 ? '' : `${sizeText(bytes)}, `}${countText(entries)} entries`
}
