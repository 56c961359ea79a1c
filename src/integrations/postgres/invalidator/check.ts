/** Checks that the triggers in the database match the triggers that the application has configured. */

import { type Description, IS_DECLARED } from './descriptions.ts'
import { arrayOf, isTriggerFunction, literal, outboxName } from './outbox-sql.ts'

/** Runs a statement whose result has a single text column. */
type Query = (statement: string) => Promise<[string][]>

interface FoundTable {
  readonly id: string
  readonly missingColumns: readonly string[]
  readonly triggers: readonly { readonly type: number; readonly body: string }[]
}

/**
 * The expected `pg_trigger.tgtype` values of a table's two triggers. One trigger fires after each changed row, and the
 * other before `TRUNCATE`.
 */
const TYPES = [29, 34]
/** The maximum number of broken triggers that one query reports. */
const NAMED_MAX = 100
const TRIGGERS = 'pg_trigger t join pg_proc p on p.oid = t.tgfoid'

/**
 * Finds the triggers that are missing, outdated, disabled or unable to write to the outbox.
 * @param descriptions the expected triggers. If the list is empty, all triggers of the outbox are checked, but missing
 * or outdated triggers cannot be detected.
 * @param path the schemas in which the session looks for a table
 * @returns one message per problem, including its remedy
 */
export async function faultsOf(
  query: Query,
  schema: string,
  descriptions: readonly Description[],
  path: readonly string[],
): Promise<string[]> {
  if (descriptions.length === 0) return findBrokenTriggers(query, schema, isTriggerFunction(schema))
  const faults: string[] = []
  for (const description of descriptions) {
    const { table, region } = description
    const isOwn = isTriggerFunction(schema, region)
    const found = await find(query, description, isOwn, path)
    const difference = differenceOf(description, found)
    if (difference !== undefined)
      faults.push(`the triggers of ${table} for the region ${JSON.stringify(region)} are ${difference}`)
    if (found === undefined) continue
    const isOnTable = `(t.tgrelid = ${found.id} or t.tgrelid in (select relid from pg_partition_tree(${found.id})))`
    faults.push(...(await findBrokenTriggers(query, schema, `${isOwn} and ${isOnTable}`)))
  }
  return faults
}

/**
 * Looks up a table and its invalidation triggers. Only the catalog is read, so no privilege on the table or its schema
 * is needed.
 */
async function find(
  query: Query,
  { table, columns }: Description,
  isOwn: string,
  path: readonly string[],
): Promise<FoundTable | undefined> {
  const dot = table.indexOf('.')
  const schemas = arrayOf(dot < 0 ? path : [table.slice(0, dot)], 'name')
  const [row] = await query(
    `select json_build_object('id', c.oid::text,
      'missingColumns', array(select unnest(${arrayOf(columns, 'name')}) except select attname from pg_attribute where attrelid = c.oid),
      'triggers', array(select json_build_object('type', t.tgtype, 'body', p.prosrc) from ${TRIGGERS}
        where t.tgrelid = c.oid and ${isOwn} and ${IS_DECLARED}))::text
    from pg_class c join pg_namespace n on n.oid = c.relnamespace
    where c.relname = ${literal(table.slice(dot + 1))}::name and n.nspname = any(${schemas})
    order by array_position(${schemas}, n.nspname) limit 1`,
  )
  return row && JSON.parse(row[0])
}

function differenceOf({ body }: Description, found: FoundTable | undefined): string | undefined {
  const migrate = 'run the SQL of invalidatorSql()'
  if (found === undefined)
    return 'missing, and so is the table (correct its name, or write it as schema.table)'
  const { triggers, missingColumns } = found
  if (!TYPES.every((type) => triggers.some((one) => one.type === type))) return `missing (${migrate})`
  if (missingColumns.length > 0)
    return `outdated, because the table has no column ${missingColumns.join(' or ')} (correct the description, and ${migrate})`
  const isCurrent =
    triggers.length === TYPES.length &&
    triggers.every((one) => normalizeWhitespace(one.body) === normalizeWhitespace(body))
  return isCurrent ? undefined : `outdated (${migrate})`
}

/** Normalizes the whitespace of a function body, because a migration file may change indentation or line endings. */
function normalizeWhitespace(body: string): string {
  return body.trim().replaceAll(/\s*\n\s*/g, '\n')
}

/** Returns a message for each trigger that matches `condition` and is disabled or cannot write to the outbox. */
async function findBrokenTriggers(query: Query, schema: string, condition: string): Promise<string[]> {
  const outbox = literal(outboxName(schema))
  const rows = await query(`
    select format('the trigger %s on %s is disabled (enable it with ALTER TABLE)', t.tgname, t.tgrelid::regclass)
    from ${TRIGGERS} where ${condition} and t.tgenabled in ('D', 'R')
    union select format('the triggers on %s cannot write (grant insert on %s to %s)', t.tgrelid::regclass, ${outbox}, p.proowner::regrole)
    from ${TRIGGERS} where ${condition} and ${IS_DECLARED} and not has_table_privilege(p.proowner, ${outbox}, 'insert')
    order by 1 limit ${NAMED_MAX}`)
  return rows.map(([fault]) => fault)
}
