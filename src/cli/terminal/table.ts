/**
 * Lays out tables and lists of named values. No line is wider than the terminal, which would break it anywhere. A table
 * that is too wide first loses the columns that say nothing unusual. Then its widest columns are wrapped, and at last
 * each row becomes a list. Elsewhere each row is one line with all columns, for `grep` and `awk`.
 */

import { onOneLine } from '../../kernel/one-line.ts'
import { widthOf } from './shown-text.ts'

type Cell = string | number

export interface Column {
  readonly title: string
  /** A narrow table goes without the column if all its cells are this; undefined: whatever they are. */
  readonly usual: Cell | undefined
}

const PARTS = /[^\s.,:;/-]*[\s.,:;/-]*/g
const WORDS = /\S*\s*/g
const GAP = '  '
/** No column is wrapped more tightly than this. */
const COLUMN_MIN = 14

/** Numbers are right-aligned. @param width of the terminal; default: the real one, or no limit elsewhere */
export function table(
  head: readonly (string | Column)[],
  rows: readonly (readonly Cell[])[],
  width: number = terminalWidth(),
): string {
  const all = head.map((column, c) => {
    const cells = rows.map((row) => (typeof row[c] === 'number' ? row[c] : onOneLine(row[c] ?? '')))
    if (typeof column === 'string') return { title: column, cells, isUsual: false }
    const { title, usual } = column
    return { title, cells, isUsual: usual === undefined || cells.every((cell) => cell === usual) }
  })
  const columns = [...all]
  // The last ones matter least.
  while (totalWidth(columns.map(naturalWidth)) > width) {
    const last = columns.findLastIndex(({ isUsual }) => isUsual)
    if (last === -1) break
    columns.splice(last, 1)
  }
  const titles = columns.map(({ title }) => title)
  const shown = rows.map((_, r) => columns.map(({ cells }) => cells[r] as Cell))
  const widths = fitted(columns, width)
  if (widths === undefined) return lists(titles, shown, width)
  return [titles, ...shown]
    .map((cells) =>
      beside(
        cells.map((cell, c) => {
          const columnWidth = widths[c] as number
          return typeof cell === 'number' ? [String(cell).padStart(columnWidth)] : wrapped(cell, columnWidth)
        }),
        widths,
      ),
    )
    .join('\n')
}

/** One line for each name and its value. Long values continue below themselves. */
export function namedValues(
  values: readonly (readonly [name: string, value: string])[],
  width: number = terminalWidth(),
): string {
  const nameWidth = Math.max(...values.map(([name]) => name.length))
  const rest = Math.max(COLUMN_MIN, width - nameWidth - GAP.length)
  return values
    .map(([name, value]) => beside([[name], wrapped(onOneLine(value), rest)], [nameWidth, rest]))
    .join('\n')
}

/** Text that is wrapped at the width of the terminal. */
export function paragraph(text: string): string {
  return wrapped(onOneLine(text), terminalWidth(), WORDS).join('\n')
}

function terminalWidth(): number {
  return process.stdout.isTTY ? process.stdout.columns || 80 : Number.POSITIVE_INFINITY
}

interface FilledColumn {
  readonly title: string
  readonly cells: readonly Cell[]
}

function naturalWidth({ title, cells }: FilledColumn): number {
  return Math.max(widthOf(title), ...cells.map((cell) => widthOf(String(cell))))
}

function totalWidth(widths: readonly number[]): number {
  return widths.reduce((sum, one) => sum + one, GAP.length * (widths.length - 1))
}

/** Column widths with which a row fits. Returns undefined if some would be too narrow. */
function fitted(columns: readonly FilledColumn[], width: number): number[] | undefined {
  const widths = columns.map(naturalWidth)
  const wordWidths = columns.map(({ title, cells }) =>
    Math.max(...[title, ...cells].flatMap((cell) => String(cell).split(' ')).map(widthOf)),
  )
  const numberWidths = columns.map(({ title, cells }) => {
    const whole = [title, ...cells.filter((cell) => typeof cell === 'number')]
    return Math.max(COLUMN_MIN, ...whole.map((cell) => widthOf(String(cell))))
  })
  // Breaks between words if that is enough.
  return narrowed(widths, wordWidths, width) ?? narrowed(widths, numberWidths, width)
}

/** Takes from the widest column until a row fits. */
function narrowed(
  natural: readonly number[],
  floors: readonly number[],
  width: number,
): number[] | undefined {
  const widths = [...natural]
  for (let excess = totalWidth(widths) - width; excess > 0; excess--) {
    let widest = -1
    widths.forEach((one, c) => {
      if (one > Math.max(COLUMN_MIN, floors[c] as number) && one > (widths[widest] ?? 0)) widest = c
    })
    if (widest === -1) return undefined
    widths[widest] = (widths[widest] as number) - 1
  }
  return widths
}

function lists(titles: readonly string[], rows: readonly (readonly Cell[])[], width: number): string {
  return rows
    .map((row) =>
      namedValues(
        titles.map((title, c) => [title, String(row[c])] as const),
        width,
      ),
    )
    .join('\n\n')
}

/** Joins cells of several lines, side by side. */
function beside(cells: readonly (readonly string[])[], widths: readonly number[]): string {
  const height = Math.max(...cells.map((lines) => lines.length))
  return Array.from({ length: height }, (_, i) =>
    cells
      .map((lines, c) => padded(lines[i] ?? '', widths[c] as number))
      .join(GAP)
      .trimEnd(),
  ).join('\n')
}

function padded(text: string, width: number): string {
  return Number.isFinite(width) ? text + ' '.repeat(Math.max(0, width - widthOf(text))) : text
}

/** Breaks after spaces and punctuation, and elsewhere only where a part is too long for a line. */
function wrapped(text: string, width: number, parts: RegExp = PARTS): string[] {
  if (widthOf(text) <= width) return [text]
  const lines: string[] = []
  let line = ''
  for (const part of text.match(parts) ?? []) {
    if (widthOf((line + part).trimEnd()) > width && line !== '') {
      lines.push(line.trimEnd())
      line = ''
    }
    for (const char of part) {
      if (widthOf((line + char).trimEnd()) > width) {
        lines.push(line)
        line = ''
      }
      line += char
    }
  }
  return [...lines, line.trimEnd()]
}
