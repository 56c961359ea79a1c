/**
 * Maps the keys of a region to the key columns of a table. Each row has one key only: with two, a write through one would
 * leave an outdated copy under the other.
 */

import { types } from 'node:util'
import { invalidArgument } from '../../kernel/errors.ts'
import { localTime } from '../../kernel/local-time.ts'
import { misconfigured, quoted } from '../stores/store-calls.ts'
import type { Column } from './catalog.ts'

/** The options `key` and `keyPattern`. A key is `texts[0]`, the first column, `texts[1]`, and so on. */
export interface KeyPattern {
  readonly names: readonly string[]
  readonly texts: readonly string[]
}

interface KeyType {
  /** The type of SQL that keys are compared as. */
  readonly sql: string
  /** Whether the column is compared as text, too: its collation may ignore case. `only`: it has no other comparison. */
  readonly asText?: 'too' | 'only'
  /** The operator, if it is not built in. Unless `search_path` has its schema, `=` would compare texts. */
  readonly equals?: string
  /** Whether the column can have this value, and `spelt` leaves it as it is. */
  accepts(part: string): boolean
  /** The usual spelling of a value for which PostgreSQL takes several. */
  canonicalKey?(part: string): string
}

interface Part extends KeyType {
  readonly column: Column
}

const SEPARATOR = ':'
const INTEGER_BITS: Readonly<Record<string, number>> = { smallint: 16, integer: 32, bigint: 64 }
const INTEGER = /^(0|-?[1-9]\d*)$/
const UUID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/
const ANY_UUID = /^([\da-f]{8})-?([\da-f]{4})-?([\da-f]{4})-?([\da-f]{4})-?([\da-f]{12})$/i
const DATE = /^(?!0000)\d{4}-\d\d-\d\d$/
const TEXT = /^(text|character varying|character|(?:.+\.)?citext)(?:\((\d+)\))?$/

/** @throws CacheError INVALID_ARGUMENT */
export function keyPatternOf(columns: readonly string[], pattern: string | undefined): KeyPattern {
  if (pattern === undefined)
    return { names: columns, texts: ['', ...columns.slice(1).map(() => SEPARATOR), ''] }
  const places = new RegExp(`\\{(${columns.map(escaped).join('|')})\\}`)
  const pieces = typeof pattern === 'string' ? pattern.split(places) : []
  const names = pieces.filter((_, i) => i % 2 === 1)
  const texts = pieces.filter((_, i) => i % 2 === 0)
  if (
    names.length === columns.length &&
    new Set(names).size === names.length &&
    !texts.slice(1, -1).includes('')
  )
    return { names, texts }
  const example = ['item', ...columns.map((name) => `{${name}}`)].join(SEPARATOR)
  throw invalidArgument(
    `postgresStore: keyPattern must name each key column once, with text between them, as in '${example}'`,
  )
}

export class RowKeys {
  readonly columns: readonly Column[]
  readonly #parts: readonly Part[]
  readonly #texts: readonly string[]
  readonly #shape: RegExp
  readonly #hasSpellings: boolean

  /** @param columns in the order of the pattern @throws CacheError CONFIGURATION */
  constructor(place: string, columns: readonly Column[], { texts }: KeyPattern) {
    this.columns = columns
    this.#parts = columns.map((column) => {
      const type = keyTypeOf(column)
      if (type !== undefined) return { ...type, column }
      const advice = 'choose a column of an integer type, uuid, text, varchar, char, citext, date or an enum'
      throw misconfigured(
        place,
        `the key column ${quoted(column.name)} has the type ${column.baseType}; ${advice}`,
      )
    })
    this.#texts = texts
    // A part ends at the first text that may follow it. So the match takes linear time.
    const parts = texts
      .slice(1)
      .map((text, i) => (i === columns.length - 1 ? '(.*)' : `((?:(?!${escaped(text)}).)*)`) + escaped(text))
    this.#shape = new RegExp(`^${escaped(texts[0] ?? '')}${parts.join('')}$`, 's')
    this.#hasSpellings = this.#parts.some(({ canonicalKey }) => canonicalKey !== undefined)
  }

  /** The value of each column. Undefined if no row can have the key. */
  partsOf(key: string): string[] | undefined {
    const parts = this.#shape.exec(key)?.slice(1)
    return parts?.every((part, i) => this.#parts[i]?.accepts(part)) ? parts : undefined
  }

  /** Whether a write may use the key. Reads don't ask, since an enum may have got new labels. */
  isStorable(key: string): boolean {
    return this.partsOf(key)?.every((part, i) => this.columns[i]?.labels?.includes(part) ?? true) ?? false
  }

  canonicalKey(key: string): string {
    const parts = this.#hasSpellings ? this.#shape.exec(key)?.slice(1) : undefined
    return parts === undefined
      ? key
      : this.#joined(parts.map((part, i) => this.#parts[i]?.canonicalKey?.(part) ?? part))
  }

  /** What a key looks like, for the message about one that does not. */
  get expected(): string {
    const pattern = this.#joined(this.columns.map(({ name }) => `{${name}}`))
    const columns = this.columns.map(({ name, baseType }) => `${quoted(name)} (${baseType})`).join(' and ')
    return `a key is ${pattern}, with a value of ${columns} as PostgreSQL prints it`
  }

  /** The text of a value's member for the key column with this index. Undefined if it differs from that part of the key. */
  textOf(index: number, member: unknown, part: string | undefined): string | undefined {
    const isDate = types.isDate(member) && !Number.isNaN(member.getTime())
    if (typeof member === 'object' && !isDate) return undefined
    const text = isDate ? localTime(member).slice(0, 10) : String(member)
    return (this.#parts[index]?.canonicalKey?.(text) ?? text) === part ? text : undefined
  }

  /** The parameters from $1 on for `list` and `among`. @param keys that a row can have */
  parameters(keys: readonly string[]): string[][] {
    const all = keys.map((key) => this.partsOf(key) ?? [])
    return this.#parts.map((_, i) => all.map((parts) => parts[i] ?? ''))
  }

  /** The keys as the rows `k`, with the columns `k0` and so on, and their number `n` from 1. */
  get list(): string {
    const arrays = this.#parts.map(({ sql }, i) => `$${i + 1}::${sql}[]`)
    return `unnest(${arrays}) with ordinality as k(${this.#parts.map((_, i) => `k${i}`)}, n)`
  }

  /** The condition that the row `t` has the key of the row `k`. */
  get matches(): string {
    return this.#parts
      .flatMap(({ column, asText, equals = '=' }, i) => [
        ...(asText === 'only' ? [] : [`t.${quoted(column.name)} ${equals} k.k${i}`]),
        ...(asText === undefined ? [] : [`t.${quoted(column.name)}::text collate "C" = k.k${i}`]),
      ])
      .join(' and ')
  }

  /** As `matches` for `list`. The constants let the planner leave out partitions. */
  get among(): string {
    const each = this.#parts.flatMap(({ column, sql, asText, equals = '=' }, i) =>
      asText === 'only' ? [] : [`t.${quoted(column.name)} ${equals} any($${i + 1}::${sql}[])`],
    )
    return [this.matches, ...each].join(' and ')
  }

  /** The definitions of the columns `k0` and so on. */
  get definitions(): string[] {
    return this.#parts.map(({ sql }, i) => `k${i} ${sql}`)
  }

  #joined(parts: readonly string[]): string {
    return this.#texts.map((text, i) => text + (parts[i] ?? '')).join('')
  }
}

/** Undefined for a type that cannot hold keys. */
function keyTypeOf({ baseType, labels }: Column): KeyType | undefined {
  const bits = INTEGER_BITS[baseType]
  if (bits !== undefined)
    return {
      sql: baseType,
      accepts: (part) => INTEGER.test(part) && BigInt.asIntN(bits, BigInt(part)) === BigInt(part),
    }
  if (baseType === 'uuid')
    return {
      sql: baseType,
      accepts: (part) => UUID.test(part),
      canonicalKey: (part) => ANY_UUID.exec(part)?.slice(1).join('-').toLowerCase() ?? part,
    }
  if (baseType === 'date')
    return {
      sql: baseType,
      accepts: (part) => DATE.test(part) && new Date(part).toJSON()?.startsWith(part) === true,
    }
  // A cast would fail the whole query for one key that is no label.
  if (labels !== null) return { sql: 'text', asText: 'only', accepts: (part) => !part.includes('\0') }
  const [, kind, length = Infinity] = TEXT.exec(baseType) ?? []
  if (kind === undefined) return undefined
  const fits = (part: string): boolean =>
    !part.includes('\0') && (part.length <= Number(length) || [...part].length <= Number(length))
  if (kind === 'text' || kind === 'character varying') return { sql: 'text', asText: 'too', accepts: fits }
  const canonicalKey = kind === 'character' ? withoutPadding : (part: string): string => part.toLowerCase()
  return {
    sql: kind === 'character' ? 'bpchar' : kind,
    equals: kind === 'character' ? '=' : `operator(${kind.replace(/citext$/, '=')})`,
    canonicalKey,
    accepts: (part) => fits(part) && canonicalKey(part) === part,
  }
}

function withoutPadding(part: string): string {
  let end = part.length
  while (part[end - 1] === ' ') end--
  return part.slice(0, end)
}

function escaped(text: string): string {
  return text.replaceAll(/[\\^$.*+?()[\]{}|]/g, '\\$&')
}
