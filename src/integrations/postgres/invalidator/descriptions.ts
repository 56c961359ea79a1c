/**
 * Turns the application's trigger options into trigger functions, which add invalidations to the outbox when a table
 * changes.
 *
 * The triggers are row-level, because statement-level triggers miss writes that go directly to a partition. A trigger
 * function runs with its owner's privileges, so a role that may change the table needs no further privilege.
 */

import { invalidArgument } from '../../../kernel/errors.ts'
import { refuseUnknown } from '../../../kernel/option-checks.ts'
import { checkName, quoted, quotedTable } from '../../stores/store-calls.ts'
import { clearing, functionName, literal } from './outbox-sql.ts'

/** Specifies the tags and keys to invalidate when a row of a table is inserted, updated or deleted. */
export interface InvalidationTrigger {
  /** The case-sensitive table name, as `table` or `schema.table`, without quotes. */
  readonly table: string
  readonly region: string
  /**
   * Templates of the tags to invalidate, such as `'product:{id}'`, where `{id}` is replaced by that column's value.
   * Write `{{` and `}}` for literal braces.
   */
  readonly tags?: readonly string[] | undefined
  /** Templates of the keys to delete, with the same syntax as `tags`. */
  readonly keys?: readonly string[] | undefined
  /**
   * If this option is set, an update causes an invalidation only if it changes one of these columns, or a column used
   * in `tags` or `keys`. By default, every update causes an invalidation.
   */
  readonly columns?: readonly string[] | undefined
}

/** A validated `InvalidationTrigger`, with its generated SQL. */
export interface Description {
  readonly table: string
  readonly region: string
  /** All columns that the trigger's `tags`, `keys` and `columns` refer to. */
  readonly columns: readonly string[]
  /** The body of the trigger function. `check()` reports a trigger with a different body as outdated. */
  readonly body: string
}

/** A parsed tag or key template, with literal text at even indexes and column names at odd indexes. */
type Template = readonly string[]

/** A `TRUNCATE` of more than this many rows clears the whole region instead of invalidating each row. */
const TRUNCATED_ROWS_MAX = 100_000

/**
 * An SQL condition that is true unless a partition inherited the trigger `t` from its parent table. It uses `pg_depend`
 * because PostgreSQL 12 has no `tgparentid`.
 */
export const IS_DECLARED = `not exists (select from pg_depend where classid = 'pg_trigger'::regclass and objid = t.oid and deptype = 'P')`

/**
 * Validates the triggers and generates their function bodies.
 * @param user the name of the calling function, for error messages
 * @throws CacheError INVALID_ARGUMENT
 */
export function descriptionsOf(
  user: string,
  schema: string,
  triggers: readonly InvalidationTrigger[],
): Description[] {
  if (!Array.isArray(triggers)) throw invalidArgument(`${user}: triggers must be a list`)
  const all = triggers.map((trigger) => descriptionOf(schema, trigger))
  if (new Set(all.map(({ table, region }) => `${table}\0${region}`)).size < all.length)
    throw invalidArgument(`${user}: two triggers have the same table and region; join their tags and keys`)
  return all
}

function descriptionOf(schema: string, trigger: InvalidationTrigger): Description {
  refuseUnknown(Object(trigger) as object, ['table', 'region', 'tags', 'keys', 'columns'], 'a trigger')
  checkName('a trigger: table', trigger?.table)
  checkName('a trigger: region', trigger.region)
  const [table, region] = [quotedTable(trigger.table), literal(trigger.region)]
  const tags = namesOf(trigger, 'tags').map(templateOf)
  const keys = namesOf(trigger, 'keys').map(templateOf)
  if (tags.length + keys.length === 0) throw invalidArgument(`the trigger of ${table} needs tags or keys`)
  const used = [...tags, ...keys].flatMap((template) => template.filter((_, i) => i % 2 === 1))
  const columns = [...new Set([...used, ...namesOf(trigger, 'columns')])]

  const invalidate = (...rows: string[]): string => {
    const list = (templates: readonly Template[], isKey: boolean): string =>
      `array[${rows.flatMap((row) => templates.map((one) => textOf(one, row, isKey))).join(', ')}]::text[]`
    return `perform ${functionName(schema)}(${region}, ${list(tags, false)}, ${list(keys, true)});`
  }
  // Compare the old and new values as text, because some types, such as json, have no equality operator.
  const valuesOf = (row: string): string =>
    `row(${columns.map((column) => `${row}.${quoted(column)}`).join(', ')})::text`
  const isUpdate =
    trigger.columns === undefined ? `tg_op = 'UPDATE'` : `${valuesOf('old')} <> ${valuesOf('new')}`
  const body = `declare
  gone record;
  listed integer := 0;
begin
  if tg_op = 'INSERT' then
    ${invalidate('new')}
  elsif tg_op = 'DELETE' then
    ${invalidate('old')}
  elsif tg_op = 'TRUNCATE' then
    -- An older snapshot or a policy could hide rows.
    if current_setting('transaction_isolation') = 'read committed' and not row_security_active(tg_relid) then
      for gone in execute format('select * from %s limit ${TRUNCATED_ROWS_MAX + 1}', tg_relid::regclass) loop
        ${invalidate('gone')}
        listed := listed + 1;
      end loop;
      if listed <= ${TRUNCATED_ROWS_MAX} then return null; end if;
    end if;
    insert into ${quoted(schema)}${clearing(trigger.region)}
  elsif ${isUpdate} then
    ${invalidate('old', 'new')}
  end if;
  return null;
end`
  return { table: trigger.table, region: trigger.region, columns, body }
}

function namesOf(trigger: InvalidationTrigger, option: 'tags' | 'keys' | 'columns'): readonly string[] {
  const names = trigger[option] ?? []
  if (!Array.isArray(names)) throw invalidArgument(`a trigger: ${option} must be a list of strings`)
  for (const name of names) checkName(`a trigger: each of ${option}`, name)
  return names
}

function templateOf(pattern: string): Template {
  const parts: string[] = []
  let text = ''
  for (const [piece, column] of pattern.matchAll(/\{\{|\}\}|\{([^{}]+)\}|./gs)) {
    if (piece === '{' || piece === '}')
      throw invalidArgument(
        `${JSON.stringify(pattern)} has a single ${piece}: write {column}, or ${piece}${piece} for a brace`,
      )
    if (column === undefined) text += piece[0]
    else {
      parts.push(text, column)
      text = ''
    }
  }
  return [...parts, text]
}

/**
 * Returns the SQL expression that fills in a template from `row`. Values are formatted as in the keys of
 * `postgresStore`, and NULL becomes `null` as in JavaScript.
 */
function textOf(template: Template, row: string, isKey: boolean): string {
  const pieces = template.map((piece, i) => {
    if (i % 2 === 0) return piece && literal(piece)
    const value = `${row}.${quoted(piece)}`
    // Lowercase citext values. The `coalesce` makes `pg_typeof` report the base type of a domain.
    const lowered = `case when pg_typeof(coalesce(${value}, null))::text like '%citext' then lower(${value}::text) end, `
    return `coalesce(${isKey ? lowered : ''}${value}::text, 'null')`
  })
  return pieces.filter((piece) => piece !== '').join(' || ')
}
