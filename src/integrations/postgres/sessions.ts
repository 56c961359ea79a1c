/**
 * Makes a store's statements independent of the session's default settings.
 *
 * Each statement runs in a transaction that sets its own isolation level, time limits and value formats. The exception
 * is a load, which is first tried without a transaction to save two round trips. Such a load reads no rows unless the
 * session has the usual settings (`IS_ORDINARY`).
 *
 * A read-only session stays read-only. `search_path` is left unchanged, because the application's triggers and policies
 * depend on it, so the store qualifies its tables and types with their schema. `TimeZone`, `IntervalStyle` and
 * `lc_monetary` are also left unchanged. They cause no loss of information, and they determine the meaning of the
 * application's text values and column defaults.
 */

import { misconfigured } from '../stores/store-calls.ts'
import { type Query, serverErrorOf } from './connections.ts'

/**
 * Thrown when a load finds unusual session settings. The load must then be repeated in a transaction that overrides
 * those settings.
 */
class UnusualSession extends Error {}

/**
 * The time after which the server aborts an idle transaction, so that the locks of a paused or dead process do not
 * block other writers.
 */
export const IDLE_MS = 5000

/**
 * An SQL condition that is true if the session's settings are safe for a load. The isolation level must be READ
 * COMMITTED, because a serializable read can abort other transactions. Dates must be ISO and text must be UTF-8,
 * because `pg` parses nothing else.
 */
export const IS_ORDINARY = `current_setting('transaction_isolation') = 'read committed' and current_setting('datestyle') like 'ISO%'
  and current_setting('client_encoding') = 'UTF8'`
/**
 * An SQL condition that is true if the session prints floating-point numbers without rounding. A load of such numbers
 * requires this in addition to `IS_ORDINARY`.
 */
export const HAS_EXACT_FLOATS = `current_setting('extra_float_digits')::integer > 0`
/**
 * An SQL condition that is true if the session prints binary data and object names in the default format. If a column
 * may contain such data, loads check this condition in addition to `IS_ORDINARY`.
 */
export const HAS_USUAL_TEXTS = `current_setting('bytea_output') = 'hex' and current_setting('quote_all_identifiers') = 'off'`

/**
 * Sets the input and output formats for one transaction. With other settings, PostgreSQL rounds numbers, refuses valid
 * input, or prints values and types in a form that the store cannot parse.
 */
const FORMATS = `set local datestyle = 'ISO'; set local extra_float_digits = 1; set local client_encoding = 'UTF8';
  set local array_nulls = on; set local xmloption = content; set local quote_all_identifiers = off; set local bytea_output = hex`

/** Matches the SQLSTATEs for exceeding the session's `lock_timeout` or `statement_timeout`. */
const TIME_LIMITS = /^(55P03|57014)$/
/** The SQLSTATE with which a standby server refuses the isolation level SERIALIZABLE. */
const NOT_SUPPORTED = '0A000'

const IS_HIDDEN = `
  select current_user::text where row_security_active($1::regclass) and not exists (
    select from pg_policy, unnest(polroles) as role
    where polrelid = $1::regclass and polpermissive and polcmd in ('*', 'r') and polqual is not null
      and case when role = 0 then true else pg_has_role(role, 'usage') end)`

/**
 * Returns SQL that begins a transaction with the given timeouts. A timeout of 0 means no limit, in which case the
 * statement is cancelled when its caller gives up.
 */
export function beginOf(lockMs: number, statementMs: number, idleMs: number): string {
  return `begin isolation level read committed; set local statement_timeout = ${statementMs}; set local lock_timeout = ${lockMs};
    set local idle_in_transaction_session_timeout = ${idleMs}; ${FORMATS}`
}

/**
 * Wraps `query` so that each statement runs in its own transaction. After an error the transaction is left open, and
 * `Connections` closes the connection.
 */
export function isolated(query: Query): Query {
  return async <Row>(text: string, ...values: unknown[]) => {
    await query(beginOf(0, 0, IDLE_MS))
    const rows = await query<Row>(text, ...values)
    await query('commit')
    return rows
  }
}

/**
 * Returns whether a load that failed outside a transaction should be retried inside one: `once` for this load only,
 * `always` for later loads too, or undefined if a transaction would not help.
 */
export function needOfTransaction(error: unknown): 'once' | 'always' | undefined {
  const code = serverErrorOf(error)?.code ?? ''
  if (error instanceof UnusualSession || code === NOT_SUPPORTED) return 'always'
  return TIME_LIMITS.test(code) ? 'once' : undefined
}

/**
 * Returns an SQL expression that detects unusual session settings and active row security. A load includes the
 * expression in its query, and passes the result to `checkLoad`.
 * @param oid an SQL expression for the table's OID
 */
export function stateOf(oid: string, isOrdinary: string = IS_ORDINARY): string {
  return `case when not (${isOrdinary}) then 'unusual' when row_security_active(${oid}) then 'secured' end`
}

/**
 * Checks that a load's result can be trusted, given the `state` that the load selected with `stateOf`.
 * @param table the quoted table name
 * @throws UnusualSession, or the errors of `checkVisible`
 */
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

/**
 * Checks that row security lets the current role see rows of the table.
 * @param table the quoted table name
 * @throws CacheError CONFIGURATION if row security hides every row
 */
export async function checkVisible(query: Query, place: string, table: string): Promise<void> {
  const [row] = await query<[string]>(IS_HIDDEN, table)
  if (row !== undefined)
    throw misconfigured(
      place,
      `row security hides all rows of ${table} from the role ${row[0]}; create a policy for it, or disable row security`,
    )
}
