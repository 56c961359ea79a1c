/** The format of a region whose values are the rows of a table. */

import type { ClientCore } from '../client-core.ts'
import { formOf } from '../codecs/value-form.ts'
import { ValueMismatch } from '../codecs/value-format.ts'
import { formatIdOf, RegionFormat } from '../formats/region-format.ts'
import { type RegionOptions, versionNumber } from '../options/region-options.ts'
import { inProcessTimeZone, type Row, withExactJson, withOffsets } from './local-times.ts'
import type { Layout, TableSource } from './table-store.ts'

/**
 * How cached rows are read:
 * - `any` returns whatever is cached.
 * - `whole` requires all columns that a load returns now. A row from before a migration, or a pending partial write,
 *   lacks some columns and is treated as a mismatch. Otherwise a schema would fill in defaults, which the application
 *   could then write back.
 * - `written` is for writing to the table, which knows no value versions. A value whose version cannot be migrated is
 *   returned as it is.
 */
type ReadMode = 'any' | 'whole' | 'written'

export class RowFormat extends RegionFormat {
  readonly #table: TableSource
  readonly #readMode: ReadMode
  readonly #migratableVersions: ReadonlySet<number>
  readonly #serializer: NonNullable<RegionOptions['serializer']>

  constructor(core: ClientCore, options: RegionOptions, table: TableSource, readMode: ReadMode) {
    // Formats with the same id share near-cache entries and loads. The id includes the read mode, so that a reader of
    // whole rows never gets a partial row.
    super(`${formatIdOf(core, options, table)},${readMode}`, options)
    this.#table = table
    this.#readMode = readMode
    this.#migratableVersions = new Set(Object.keys(options.migrate ?? {}).map(versionNumber))
    this.#serializer = options.serializer ?? core.settings.serializer
  }

  /** Prepares a row for encoding, so that its local times can be read correctly in another time zone. */
  toCached(value: unknown): unknown {
    const localTimeColumns = this.#table.layout?.localTimeColumns
    if (localTimeColumns === undefined || typeof this.#serializer !== 'string' || !isRow(value)) return value
    return this.#serializer === 'json'
      ? withExactJson(value, localTimeColumns)
      : withOffsets(value, localTimeColumns)
  }

  override check(value: unknown): unknown {
    return super.check(withLocalDates(value))
  }

  override read(version: number, decode: () => unknown): unknown {
    const skipsMigration =
      version === this.version || (this.#readMode === 'written' && !this.#migratableVersions.has(version))
    if (!skipsMigration) return super.read(version, decode)
    const value = withLocalDates(decode())
    return value === undefined ? undefined : super.check(this.#requireColumns(value))
  }

  override migrate(version: number, decode: () => unknown): unknown {
    return this.#requireColumns(super.migrate(version, () => withLocalDates(decode())))
  }

  /** @throws ValueMismatch if only whole rows are read, and the value has other columns than the table */
  #requireColumns(value: unknown): unknown {
    const { layout } = this.#table
    // The application's own serializer may keep fewer members than a load gives.
    const isChecked = this.#readMode === 'whole' && typeof this.#serializer === 'string'
    return isChecked && layout !== undefined && isRow(value) ? requireWholeRow(value, layout) : value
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

/** Removes the columns that the application has not selected. Another application release may have cached them. */
export function onlySelectedColumns(row: Row, layout: Layout): Row {
  if (!layout.hasColumnSelection || findUnknownMember(row, layout) === undefined) return row
  return Object.fromEntries(membersOf(row).filter(([name]) => isKnownColumn(name, layout)))
}

function withLocalDates(value: unknown): unknown {
  return isRow(value) ? inProcessTimeZone(value) : value
}

/** @throws ValueMismatch */
function requireWholeRow(row: Row, layout: Layout): Row {
  for (const name of layout.writable)
    if (row[name] === undefined) throw new ValueMismatch(`the value lacks the column ${JSON.stringify(name)}`)
  if (layout.hasColumnSelection) return onlySelectedColumns(row, layout)
  const unknownMember = findUnknownMember(row, layout)
  if (unknownMember !== undefined)
    throw new ValueMismatch(`the table has no column ${JSON.stringify(unknownMember)}`)
  return row
}

function findUnknownMember(row: Row, layout: Layout): string | undefined {
  for (const name in row) if (!isKnownColumn(name, layout) && row[name] !== undefined) return name
  return undefined
}

function isKnownColumn(name: string, { members, keyColumns }: Layout): boolean {
  return members.has(name) || keyColumns.includes(name)
}
