/**
 * Maps the cache keys of a region to the key columns of a table. Each row has exactly one cache key. If a row had two
 * keys, a write through one key would leave an outdated copy under the other key.
 */

import { types } from 'node:util'
import { invalidArgument } from '../../kernel/errors.ts'
import { localTime } from '../../kernel/text/local-time.ts'
import { misconfigured, quoted } from '../stores/store-calls.ts'
import type { Column } from './catalog.ts'

/**
 * The parsed options `key` and `keyPattern`. A key consists of `texts[0]`, the value of column `names[0]`, `texts[1]`,
 * and so on.
 */
export interface KeyPattern {
  readonly names: readonly string[]
  readonly texts: readonly string[]
}

interface KeyType {
  /** The SQL type in which key values are compared. */
  readonly sql: string
  /**
   * Whether the column is compared as exact text. The normal comparison uses the column's collation, which may ignore
   * case. With `'too'` both comparisons must match, and with `'only'` just the exact comparison is used.
   */
  readonly asText?: 'too' | 'only'
  /**
   * The schema-qualified equality operator, if it is not built in. A plain `=` would compare the values as text unless
   * the operator's schema is on the `search_path`.
   */
  readonly equals?: string
  /** Returns whether `part` is a valid value for the column and has its canonical spelling (see `canonicalKey`). */
  accepts(part: string): boolean
  /** Returns the canonical spelling of a value for which PostgreSQL accepts several spellings. */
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

/** Parses the option `keyPattern`, or builds the default pattern. @throws CacheError INVALID_ARGUMENT */
export function keyPatternOf(columns: readonly string[], pattern: string | undefined): KeyPattern {
  if (pattern === undefined)
    return { names: columns, texts: ['', ...columns.slice(1).map(() => SEPARATOR), ''] }
  const places = new RegExp(`\\{(${columns.map(RegExp.escape).join('|')})\\}`)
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

  /**
   * @param columns the key columns, in the order in which the pattern names them
   * @throws CacheError CONFIGURATION if a column has an unsupported type
   */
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
    // Each column value ends at the first occurrence of the following separator, so matching takes linear time.
    const parts = texts
      .slice(1)
      .map(
        (text, i) =>
          (i === columns.length - 1 ? '(.*)' : `((?:(?!${RegExp.escape(text)}).)*)`) + RegExp.escape(text),
      )
    this.#shape = new RegExp(`^${RegExp.escape(texts[0] ?? '')}${parts.join('')}$`, 's')
    this.#hasSpellings = this.#parts.some(({ canonicalKey }) => canonicalKey !== undefined)
  }

  /** Splits a key into the values of the key columns. Returns undefined if no row can have this key. */
  partsOf(key: string): string[] | undefined {
    const parts = this.#shape.exec(key)?.slice(1)
    return parts?.every((part, i) => this.#parts[i]?.accepts(part)) ? parts : undefined
  }

  /**
   * Returns whether a write may use the key. Key parts for enum columns must be known labels. Reads skip this check,
   * because the enum may have gained labels since the table's definition was read.
   */
  isStorable(key: string): boolean {
    return this.partsOf(key)?.every((part, i) => this.columns[i]?.labels?.includes(part) ?? true) ?? false
  }

  canonicalKey(key: string): string {
    const parts = this.#hasSpellings ? this.#shape.exec(key)?.slice(1) : undefined
    return parts === undefined
      ? key
      : this.#joined(parts.map((part, i) => this.#parts[i]?.canonicalKey?.(part) ?? part))
  }

  /** A description of the key format, for the error message about an invalid key. */
  get expected(): string {
    const pattern = this.#joined(this.columns.map(({ name }) => `{${name}}`))
    const columns = this.columns.map(({ name, baseType }) => `${quoted(name)} (${baseType})`).join(' and ')
    return `a key is ${pattern}, with a value of ${columns} as PostgreSQL prints it`
  }

  /**
   * Checks that a cached value agrees with its cache key in key column `index`. `member` is the value's property for
   * that column, and `part` is the corresponding part of the key. Returns `member` as text if the two agree, and
   * undefined otherwise.
   */
  textOf(index: number, member: unknown, part: string | undefined): string | undefined {
    const isDate = types.isDate(member) && !Number.isNaN(member.getTime())
    if (typeof member === 'object' && !isDate) return undefined
    const text = isDate ? localTime(member).slice(0, 10) : String(member)
    return (this.#parts[index]?.canonicalKey?.(text) ?? text) === part ? text : undefined
  }

  /**
   * Returns the query parameters ($1, $2, …) that the SQL fragments `list` and `among` need: one array per key column.
   * @param keys keys that `partsOf` accepts
   */
  parameters(keys: readonly string[]): string[][] {
    const all = keys.map((key) => this.partsOf(key) ?? [])
    return this.#parts.map((_, i) => all.map((parts) => parts[i] ?? ''))
  }

  /** SQL that exposes the keys as a relation `k`, with the columns `k0`, `k1`, … and a row number `n` starting at 1. */
  get list(): string {
    const arrays = this.#parts.map(({ sql }, i) => `$${i + 1}::${sql}[]`)
    return `unnest(${arrays}) with ordinality as k(${this.#parts.map((_, i) => `k${i}`)}, n)`
  }

  /** The SQL condition that the table row `t` has the key in row `k`. */
  get matches(): string {
    return this.#parts
      .flatMap(({ column, asText, equals = '=' }, i) => [
        ...(asText === 'only' ? [] : [`t.${quoted(column.name)} ${equals} k.k${i}`]),
        ...(asText === undefined ? [] : [`t.${quoted(column.name)}::text collate "C" = k.k${i}`]),
      ])
      .join(' and ')
  }

  /**
   * The SQL condition that joins the table with the keys in `list`. It extends `matches` with `= any(...)` conditions,
   * which let the query planner skip table partitions.
   */
  get among(): string {
    const each = this.#parts.flatMap(({ column, sql, asText, equals = '=' }, i) =>
      asText === 'only' ? [] : [`t.${quoted(column.name)} ${equals} any($${i + 1}::${sql}[])`],
    )
    return [this.matches, ...each].join(' and ')
  }

  /** The SQL definitions (name and type) of the key columns `k0`, `k1`, and so on. */
  get definitions(): string[] {
    return this.#parts.map(({ sql }, i) => `k${i} ${sql}`)
  }

  #joined(parts: readonly string[]): string {
    return this.#texts.map((text, i) => text + (parts[i] ?? '')).join('')
  }
}

/** Returns the rules for validating and comparing a key column, or undefined if its type cannot hold keys. */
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
  // Compare enums as text, because a cast to the enum would fail the whole query if one key is not a valid label.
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
