/**
 * Keeps the statements of a store independent of the defaults of their session.
 *
 * Each runs in a transaction with its own isolation, time limits and formats of values. Only a load is first tried without
 * one, which saves two round trips. It reads no row unless the session is an ordinary one.
 *
 * A read-only session stays so. `search_path` stays too, since the triggers and policies of the application depend on it.
 * Our statements name their tables and types with the schema. `TimeZone`, `IntervalStyle` and `lc_monetary` stay as well: they
 * lose nothing, and they decide what the texts and defaults of the application mean.
 */

import { misconfigured } from '../stores/store-calls.ts'
import { type Query, serverErrorOf } from './connections.ts'

/** A load has found that it needs a transaction. */
class UnusualSession extends Error {}

/** It ends the transaction of a process that is paused or dead, so that others get its locks. */
export const IDLE_MS = 5000

/**
 * The condition for a load to read rows. A serializable read can abort other transactions, and `pg` parses only ISO dates
 * and UTF-8.
 */
export const IS_ORDINARY = `current_setting('transaction_isolation') = 'read committed' and current_setting('datestyle') like 'ISO%'
  and current_setting('client_encoding') = 'UTF8'`
/** A further condition for a load of floating-point numbers, which are otherwise rounded. */
export const HAS_EXACT_FLOATS = `current_setting('extra_float_digits')::integer > 0`
/** A further condition for a load of values that stay text, and may contain bytes or the names of database objects. */
export const HAS_USUAL_TEXTS = `current_setting('bytea_output') = 'hex' and current_setting('quote_all_identifiers') = 'off'`

/** With other values, PostgreSQL rounds numbers, refuses valid input, or prints values and types as we can't read them. */
const FORMATS = `set local datestyle = 'ISO'; set local extra_float_digits = 1; set local client_encoding = 'UTF8';
  set local array_nulls = on; set local xmloption = content; set local quote_all_identifiers = off; set local bytea_output = hex`

/** The session's `lock_timeout` and `statement_timeout`. */
const TIME_LIMITS = /^(55P03|57014)$/
/** A standby refuses SERIALIZABLE. */
const NOT_SUPPORTED = '0A000'

const IS_HIDDEN = `
  select current_user::text where row_security_active($1::regclass) and not exists (
    select from pg_policy, unnest(polroles) as role
    where polrelid = $1::regclass and polpermissive and polcmd in ('*', 'r') and polqual is not null
      and case when role = 0 then true else pg_has_role(role, 'usage') end)`

/** SQL that begins a transaction. 0 is no limit: the statement is then cancelled when its caller gives up. */
export function beginOf(lockMs: number, statementMs: number, idleMs: number): string {
  return `begin isolation level read committed; set local statement_timeout = ${statementMs}; set local lock_timeout = ${lockMs};
    set local idle_in_transaction_session_timeout = ${idleMs}; ${FORMATS}`
}

/** Gives each statement a transaction of its own. After an error that stays open, and `Connections` closes the connection. */
export function isolated(query: Query): Query {
  return async <Row>(text: string, ...values: unknown[]) => {
    await query(beginOf(0, 0, IDLE_MS))
    const rows = await query<Row>(text, ...values)
    await query('commit')
    return rows
  }
}

/** Whether a load that has failed without a transaction may pass with one, and whether later ones will need one too. */
export function needOfTransaction(error: unknown): 'once' | 'always' | undefined {
  const code = serverErrorOf(error)?.code ?? ''
  if (error instanceof UnusualSession || code === NOT_SUPPORTED) return 'always'
  return TIME_LIMITS.test(code) ? 'once' : undefined
}

/** SQL for a column of a load, whose value is for `checkLoad`. @param oid SQL for that of the table */
export function stateOf(oid: string, isOrdinary: string = IS_ORDINARY): string {
  return `case when not (${isOrdinary}) then 'unusual' when row_security_active(${oid}) then 'secured' end`
}

/** @param table quoted @throws UnusualSession, and as `checkVisible` */
export async function checkLoad(
  query: Query,
  place: string,
  table: string,
  state: unknown,
  rowCount: number,
): Promise<void> {
  if (state === 'unusual') throw new UnusualSession()
  if (state === 'secured' && rowCount === 0) await checkVisible(query, place, table)
}

/** @param table quoted @throws CacheError CONFIGURATION if row security makes it look empty, whatever it has */
export async function checkVisible(query: Query, place: string, table: string): Promise<void> {
  const [row] = await query<[string]>(IS_HIDDEN, table)
  if (row !== undefined)
    throw misconfigured(
      place,
      `row security hides all rows of ${table} from the role ${row[0]}; create a policy for it, or disable row security`,
    )
}
