/** The shared UI components of the panels. Preact inserts strings as text, and no code here sets raw HTML. */

import type { ComponentChildren, JSX } from 'preact'
import { useState } from 'preact/hooks'
import { durationText } from '../../kernel/text/figures.ts'
import { escapeControlCharacters } from '../../kernel/text/one-line.ts'
import type { Gathered } from '../../wire/services/dashboard.ts'
import type { Polled } from '../api.ts'

export type Tone = 'good' | 'info' | 'warning' | 'critical'

export function Panel(props: {
  title: string
  aside?: ComponentChildren
  children: ComponentChildren
}): JSX.Element {
  return (
    <section class="panel" aria-label={props.title}>
      <div class="heading">
        <h2>{props.title}</h2>
        <div class="muted">{props.aside}</div>
      </div>
      {props.children}
    </section>
  )
}

export function Badge({ tone, children }: { tone: Tone; children: ComponentChildren }): JSX.Element {
  return <span class={`badge ${tone}`}>{children}</span>
}

/** Renders a key or a user-chosen name, with control characters escaped. */
export function Name({ text }: { text: string | undefined }): JSX.Element {
  if (text === undefined) return <span class="muted">hidden</span>
  return <bdi class="name">{escapeControlCharacters(text)}</bdi>
}

/**
 * Renders a small coloured square.
 * @param index selects the colour, from the same palette as the charts and the ring
 */
export function Swatch({ index }: { index: number }): JSX.Element {
  return <i class="swatch" style={{ background: colourOf(index) }} />
}

export function colourOf(index: number): string {
  return index < 0 ? 'var(--line)' : `var(--series-${index % 6})`
}

export function Meter({ share, children }: { share: number; children: ComponentChildren }): JSX.Element {
  return (
    <span class="meter">
      {children}
      <i>
        <i style={{ width: `${Math.min(100, share * 100)}%` }} />
      </i>
    </span>
  )
}

export function Time({ ms, nowMs }: { ms: number; nowMs: number }): JSX.Element {
  const distance = durationText(Math.max(1, Math.round(Math.abs(nowMs - ms) / 1000)) * 1000)
  return (
    <time title={new Date(ms).toLocaleString()}>
      {ms > nowMs + 1000 ? `in ${distance}` : `${distance} ago`}
    </time>
  )
}

export function Command({ text }: { text: string }): JSX.Element {
  const [copied, setCopied] = useState('')
  const word = copied === text ? 'Copied' : 'Copy'
  const copy = (): void => void navigator.clipboard.writeText(text).then(() => setCopied(text))
  return (
    <span class="command">
      <code>{text}</code>
      {isSecureContext && (
        <button type="button" onClick={copy} aria-label={`${word} ${text}`}>
          {word}
        </button>
      )}
    </span>
  )
}

/** A table column: its heading, a function that renders a cell, and an optional CSS class for heading and cells. */
export type Column<Row> = readonly [string, (row: Row) => ComponentChildren, ('number' | 'prose')?]

/**
 * Renders a scrollable table, or `empty` if there are no rows.
 * @param rows the rows, or undefined while they are loading
 */
export function Table<Row>(props: {
  label: string
  rows: readonly Row[] | undefined
  columns: readonly Column<Row>[]
  empty: ComponentChildren
}): JSX.Element {
  const { label, rows, columns, empty } = props
  if (!rows?.length) return <p class="empty">{rows === undefined ? 'Loading …' : empty}</p>
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll a wide table
    <section class="scrolls" tabIndex={0} aria-label={`Table of ${label}`}>
      <table>
        <thead>
          <tr>
            {columns.map(([title, , kind]) => (
              <th key={title} scope="col" class={kind}>
                {title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, at) => (
            <tr key={at}>
              {columns.map(([title, cell, kind]) => (
                <td key={title} class={kind} data-title={title}>
                  {cell(row) ?? <span class="muted">–</span>}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  )
}

/** Warns that a panel's data is incomplete, because the request failed or some nodes did not answer. */
export function Gaps({ of: { data, failure } }: { of: Polled<Gathered> }): JSX.Element | null {
  if (failure) return <p class="gap">{failure.message}</p>
  return data?.missing.length ? <p class="gap">Without the data of {data.missing.join(', ')}.</p> : null
}
