/**
 * Generates the SQL that installs and removes invalidation triggers.
 *
 * An installed trigger matches a configured trigger if both are on the same table, and write to the same outbox for the
 * same region. The database resolves the configured table name. Trigger names, which are derived from table names, are
 * not used for matching: tables can be renamed, and one name can refer to different tables under different
 * `search_path` settings.
 */

import { createHash } from 'node:crypto'
import { invalidArgument } from '../../../kernel/errors.ts'
import { refuseUnknown } from '../../../kernel/option-checks.ts'
import { checkName, quoted, quotedTable } from '../../stores/store-calls.ts'
import { type Description, descriptionsOf, type InvalidationTrigger, IS_DECLARED } from './descriptions.ts'
import {
  block,
  dollarQuoted,
  functionName,
  isTriggerFunction,
  literal,
  OWN_PATH,
  outboxName,
  outboxSql,
  schemaId,
  schemaSql,
} from './outbox-sql.ts'

export type { InvalidationTrigger }

export interface InvalidatorSqlOptions {
  readonly triggers?: readonly InvalidationTrigger[] | undefined
  /** The schema of the outbox table and its function, as passed to `postgresInvalidator`. */
  readonly schema?: string | undefined
}

/**
 * An advisory lock that serializes migrations, so that two migrations cannot choose the same name for a trigger or
 * function. The lock's id is "ring" in ASCII.
 */
const LOCK = '  perform pg_catalog.pg_advisory_xact_lock(1919512167, 1);'
/**
 * The output settings of the trigger function. They ensure that a value is formatted identically in every session, and
 * that floating-point numbers are not rounded.
 */
const FORMATS = `set datestyle = ''ISO'' set timezone = ''UTC'' set intervalstyle = postgres
      set extra_float_digits = 1 set bytea_output = hex set quote_all_identifiers = off`
/**
 * An SQL condition that is true if no trigger uses the function `p` and the current role may replace or drop that
 * function.
 */
const IS_SPARE = `pg_has_role(p.proowner, 'usage')
      and not exists (select from pg_depend where refclassid = 'pg_proc'::regclass and refobjid = p.oid)`

/**
 * Returns the SQL for a migration. `up` creates the outbox and its schema if they are missing, and creates or replaces
 * the triggers. `down` removes the triggers, or removes the outbox if no triggers are given.
 * @throws CacheError INVALID_ARGUMENT
 */
export function invalidatorSql(options: InvalidatorSqlOptions = {}): { up: string; down: string } {
  if (typeof options !== 'object' || options === null || Array.isArray(options))
    throw invalidArgument('invalidatorSql takes { triggers: [{ table, region, tags }] }')
  refuseUnknown(options, ['triggers', 'schema'], 'invalidatorSql')
  const { triggers = [], schema = 'public' } = options
  checkName('invalidatorSql: schema', schema)
  const all = descriptionsOf('invalidatorSql', schema, triggers).map((one) => migrationOf(schema, one))
  const removal = `drop function if exists ${functionName(schema)};\ndrop table if exists ${outboxName(schema)};\n`
  return {
    up: [schemaSql(schema), outboxSql(schema), ...all.map(({ up }) => up)].join('\n'),
    down: all.length === 0 ? removal : all.map(({ down }) => down).join('\n'),
  }
}

function migrationOf(schema: string, description: Description): { up: string; down: string } {
  const { region, columns, body } = description
  const table = quotedTable(description.table)
  const outbox = literal(outboxName(schema))
  const { run, trigger } = namesOf(schema, description)
  const variables = `  target regclass := pg_catalog.to_regclass(${literal(table)});
  own record;
  former oid[] := '{}';
  fired_always boolean := false;`
  const dropTriggers = `  for own in select t.tgname, t.tgfoid, t.tgenabled from pg_trigger t join pg_proc p on p.oid = t.tgfoid
    where t.tgrelid = target and ${isTriggerFunction(schema, region)}
      and ${IS_DECLARED}
  loop
    execute format('drop trigger %I on %s', own.tgname, target);
    former := former || own.tgfoid;
    fired_always := fired_always or own.tgenabled = 'A';
  end loop;`
  const dropFunctions = `  for own in select p.oid::regprocedure as run from pg_proc p
    where (p.oid = any(former) or starts_with(p.proname, '${run}')) and ${isTriggerFunction(schema, region)}
      and ${IS_SPARE}
  loop
    execute format('drop function %s', own.run);
  end loop;`
  const create = `  declare
    n integer := 0;
    ending text := '';
    run text;
    writer regrole;
  begin
    -- The usual names may belong to another table or outbox.
    while exists (select from pg_trigger where tgrelid = target and tgname in ('${trigger}' || ending, '${trigger}' || ending || '_truncate'))
      or exists (select from pg_proc p where p.proname = ('${run}' || ending)::name and p.pronamespace = ${schemaId(schema)}
      and not (${IS_SPARE}))
    loop
      n := n + 1;
      ending := '_' || n;
    end loop;
    run := ${literal(`${quoted(schema)}.${run}`)} || ending || '()';
    execute format('create or replace function %s returns trigger language plpgsql security definer
      set search_path = ${OWN_PATH} ${FORMATS} as %L', run, ${dollarQuoted(body)});
    execute format('create trigger %I after insert or update or delete on %s for each row execute function %s', '${trigger}' || ending, target, run);
    execute format('create trigger %I before truncate on %s for each statement execute function %s', '${trigger}' || ending || '_truncate', target, run);
    execute format('revoke all on function %s from public', run);
    if fired_always then
      execute format('alter table %s enable always trigger %I, enable always trigger %I', target, '${trigger}' || ending, '${trigger}' || ending || '_truncate');
    end if;
    select proowner into writer from pg_proc where oid = run::regprocedure;
    if not has_table_privilege(writer, ${outbox}, 'insert') then
      raise insufficient_privilege using message = format('writes to %s would fail: grant insert on %s to %s', target, ${outbox}, writer);
    end if;
  end;`
  const probe = `  -- A wrong table or column fails here, not in the first write.
  perform ${columns.map((column) => `t.${quoted(column)}`).join(', ') || 1} from ${table} as t limit 0;`
  return {
    up: block([dropTriggers, create, dropFunctions].join('\n'), {
      variables,
      statements: `${LOCK}\n${probe}`,
    }),
    down: block([dropTriggers, dropFunctions].join('\n'), { variables, statements: LOCK }),
  }
}

/**
 * Returns the preferred names of the function and the triggers. A migration adds a suffix to a name that is already
 * taken.
 *
 * Do not change the function's name or the trigger names for the default schema. Migrations generated by an earlier
 * version (1e9fb64) find their objects by these names.
 */
function namesOf(schema: string, { table, region }: Description): { run: string; trigger: string } {
  const named = (more: string): string => {
    const hash = createHash('sha256').update(`${quotedTable(table)} ${literal(region)}${more}`)
    return `ringcache_${table.replaceAll(/\W/g, '_').toLowerCase().slice(-30)}_${hash.digest('hex').slice(0, 8)}`
  }
  return { run: named(''), trigger: named(schema === 'public' ? '' : ` ${schema}`) }
}
