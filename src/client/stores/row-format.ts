/** The format of a region whose values are the rows of a table. */

import type { ClientCore } from '../client-core.ts'
import { formOf } from '../codecs/value-form.ts'
import { ValueMismatch } from '../codecs/value-format.ts'
import { formatIdOf, RegionFormat } from '../formats/region-format.ts'
import { type RegionOptions, versionNumber } from '../options/region-options.ts'
import { inOwnZone, type Row, withExactJson, withOffsets } from './local-times.ts'
import type { Layout, TableSource } from './table-store.ts'

/**
 * How cached rows are read:
 * - `any` returns whatever is cached.
 * - `requireWholeRow` requires all columns that a load returns now. A row from before a migration, or a pending partial
 *   write, lacks some. A schema would fill in defaults, which the application could then write back.
 * - `written` is for writing to the table, which knows no value versions. A value whose version cannot be migrated is
 *   returned as it is.
 */
type Reading = 'any' | 'whole' | 'written'

export class RowFormat extends RegionFormat {
  readonly #table: TableSource
  readonly #reading: Reading
  readonly #migrated: ReadonlySet<number>
  readonly #serializer: NonNullable<RegionOptions['serializer']>

  constructor(core: ClientCore, options: RegionOptions, table: TableSource, reading: Reading) {
    // Near caches and loads are shared by id, and must not pass a partial row to a reader of whole ones.
    super(`${formatIdOf(core, options, table)},${reading}`, options)
    this.#table = table
    this.#reading = reading
    this.#migrated = new Set(Object.keys(options.migrate ?? {}).map(versionNumber))
    this.#serializer = options.serializer ?? core.settings.serializer
  }

  /** Prepares a row for encoding, so that its local times can be read correctly in another time zone. */
  toCached(value: unknown): unknown {
    const local = this.#table.layout?.local
    if (local === undefined || typeof this.#serializer !== 'string' || !isRow(value)) return value
    return this.#serializer === 'json' ? withExactJson(value, local) : withOffsets(value, local)
  }

  override check(value: unknown): unknown {
    return super.check(localized(value))
  }

  override read(version: number, decode: () => unknown): unknown {
    const isTaken = version === this.version || (this.#reading === 'written' && !this.#migrated.has(version))
    if (!isTaken) return super.read(version, decode)
    const value = localized(decode())
    if (value === undefined) return undefined
    const { layout } = this.#table
    // The application's own serializer may keep fewer members than a load gives.
    if (
      this.#reading !== 'whole' ||
      layout === undefined ||
      typeof this.#serializer !== 'string' ||
      !isRow(value)
    )
      return super.check(value)
    return super.check(requireWholeRow(value, layout))
  }

  override migrate(version: number, decode: () => unknown): unknown {
    return super.migrate(version, () => localized(decode()))
  }
}

export function isRow(value: unknown): value is Row {
  if (typeof value !== 'object' || value === null) return false
  const form = formOf(value)
  return form === 'record' || form === 'instance'
}

/** The members that a write of this row sets. */
export function membersOf(row: Row): [name: string, member: unknown][] {
  return Object.entries(row).filter(([, member]) => member !== undefined)
}

/** If the application selects columns, removes all others, which another release of it may have cached. */
export function chosenOf(row: Row, layout: Layout): Row {
  if (!layout.isChosen || foreignMember(row, layout) === undefined) return row
  return Object.fromEntries(membersOf(row).filter(([name]) => isOwnMember(name, layout)))
}

function localized(value: unknown): unknown {
  return isRow(value) ? inOwnZone(value) : value
}

/** @throws ValueMismatch */
function requireWholeRow(row: Row, layout: Layout): Row {
  for (const name of layout.writable)
    if (row[name] === undefined) throw new ValueMismatch(`the value lacks the column ${JSON.stringify(name)}`)
  if (layout.isChosen) return chosenOf(row, layout)
  const foreign = foreignMember(row, layout)
  if (foreign !== undefined) throw new ValueMismatch(`the table has no column ${JSON.stringify(foreign)}`)
  return row
}

function foreignMember(row: Row, layout: Layout): string | undefined {
  for (const name in row) if (!isOwnMember(name, layout) && row[name] !== undefined) return name
  return undefined
}

function isOwnMember(name: string, { members, keyColumns }: Layout): boolean {
  return members.has(name) || keyColumns.includes(name)
}
