/**
 * Lays out tables and lists of named values. On a terminal, lines are fitted to its width, because the terminal would
 * wrap them at arbitrary points. A table that is too wide first loses the columns that hold only their usual value.
 * Then its widest columns are wrapped, and as a last resort each row becomes a list. If the output is not a terminal,
 * each row is one line with all columns, for `grep` and `awk`.
 */

import { escapeControlCharacters } from '../../kernel/text/one-line.ts'
import { widthOf } from './shown-text.ts'

type Cell = string | number

export interface Column {
  readonly title: string
  /**
   * The value that this column normally holds. If the table is too wide, the column is dropped when all its cells have
   * this value. If `usual` is undefined, the column may be dropped whatever it contains.
   */
  readonly usual: Cell | undefined
}

const PARTS = /[^\s.,:;/-]*[\s.,:;/-]*/g
const WORDS = /\S*\s*/g
const GAP = '  '
/** The minimum width of a wrapped column. */
const COLUMN_MIN = 14

/**
 * Formats a table, with numbers right-aligned.
 * @param width the maximum line width. The default is the terminal's width, or unlimited if stdout is not a terminal.
 */
export function table(
  head: readonly (string | Column)[],
  rows: readonly (readonly Cell[])[],
  width: number = terminalWidth(),
): string {
  const all = head.map((column, c) => {
    const cells = rows.map((row) =>
      typeof row[c] === 'number' ? row[c] : escapeControlCharacters(row[c] ?? ''),
    )
    if (typeof column === 'string') return { title: column, cells, isUsual: false }
    const { title, usual } = column
    return { title, cells, isUsual: usual === undefined || cells.every((cell) => cell === usual) }
  })
  const columns = [...all]
  // Drop optional columns from right to left, because the last columns matter least.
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
      joinSideBySide(
        cells.map((cell, c) => {
          const columnWidth = widths[c] as number
          return typeof cell === 'number' ? [String(cell).padStart(columnWidth)] : wrapped(cell, columnWidth)
        }),
        widths,
      ),
    )
    .join('\n')
}

/** Formats each name and its value on one line. A long value wraps within the value column. */
export function namedValues(
  values: readonly (readonly [name: string, value: string])[],
  width: number = terminalWidth(),
): string {
  const nameWidth = Math.max(...values.map(([name]) => name.length))
  const rest = Math.max(COLUMN_MIN, width - nameWidth - GAP.length)
  return values
    .map(([name, value]) =>
      joinSideBySide([[name], wrapped(escapeControlCharacters(value), rest)], [nameWidth, rest]),
    )
    .join('\n')
}

/** Wraps a text at the width of the terminal. */
export function paragraph(text: string): string {
  return wrapped(escapeControlCharacters(text), terminalWidth(), WORDS).join('\n')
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

/** Returns column widths with which a row fits into `width`, or undefined if a column would become too narrow. */
function fitted(columns: readonly FilledColumn[], width: number): number[] | undefined {
  const widths = columns.map(naturalWidth)
  const wordWidths = columns.map(({ title, cells }) =>
    Math.max(...[title, ...cells].flatMap((cell) => String(cell).split(' ')).map(widthOf)),
  )
  const numberWidths = columns.map(({ title, cells }) => {
    const whole = [title, ...cells.filter((cell) => typeof cell === 'number')]
    return Math.max(COLUMN_MIN, ...whole.map((cell) => widthOf(String(cell))))
  })
  // First try widths that keep every word whole, and only then allow breaks inside words.
  return narrowed(widths, wordWidths, width) ?? narrowed(widths, numberWidths, width)
}

/** Repeatedly narrows the widest column until a row fits into `width`. */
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

/** Joins multi-line cells side by side. */
function joinSideBySide(cells: readonly (readonly string[])[], widths: readonly number[]): string {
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

/** Wraps a text after spaces and punctuation. A word is split only if it is too long for a line. */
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
