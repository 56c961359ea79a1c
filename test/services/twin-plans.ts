/**
 * Generates random tables and changes for test/services/postgres-twin.test.ts. Each value is given both as a JavaScript
 * value (a member of a row object) and as an SQL literal.
 */

import * as fc from 'fast-check'

/**
 * One column value, in JavaScript and in SQL. `member` creates the JavaScript value at the time of the write, because a
 * Date depends on the current time zone.
 */
export type Sample = readonly [member: () => unknown, sql: string]

export interface ColumnType {
  readonly sql: string
  /** The initial values of the rows, as SQL literals. Many of these values lose precision when they are loaded. */
  readonly seeds: readonly string[]
  /**
   * The values that the test writes. Each value differs from every initial value (`seeds`), including the rounded form
   * in which the initial value is loaded. Otherwise, the write would look as if it left the column unchanged.
   */
  readonly samples: readonly Sample[]
  /** A wider type to which a migration may change the column. */
  readonly wider?: string
}

export interface KeyShape {
  /** Maps the name of each key column to its SQL type. */
  readonly columns: Readonly<Record<string, string>>
  readonly pattern?: string
  /** Returns the `n`th cache key, followed by the values of its key columns as SQL literals. */
  of(n: number): readonly [key: string, ...sql: string[]]
}

/**
 * Identifies one of three simulated applications:
 *
 * - `chosen` uses only some of the columns.
 * - `running` was started before the first schema migration.
 * - `latest` was started after the most recent schema migration.
 */
export type Release = 'chosen' | 'running' | 'latest'
export type Rule = 'check' | 'required' | 'guard' | 'tidy' | 'policy' | 'generated'

type Kind =
  | ('get' | 'edit' | 'writeBack' | 'set' | 'mset' | 'delete' | 'replace' | 'evict' | 'stale' | 'flush')
  | ('add' | 'drop' | 'widen')

export interface Edit {
  readonly key: number
  /** The cells to change. Each pair of numbers selects a column and one of that column's samples. */
  readonly cells: readonly (readonly [column: number, sample: number])[]
  /** The new value of the column `n`, which the constraints and triggers in `RULES` check. */
  readonly n: number | null | undefined
}

export interface Step {
  readonly kind: Kind
  readonly release: Release
  readonly zone: string
  readonly edit: Edit
  /** The entries that an `mset` step writes in addition to `edit`. */
  readonly more: readonly Edit[]
  /** The column that an `add` step creates. */
  readonly column: ColumnPlan
}

export interface ColumnPlan {
  readonly type: ColumnType
  readonly hasDefault: boolean
}

export interface Plan {
  readonly key: KeyShape
  readonly columns: readonly ColumnPlan[]
  readonly rules: readonly Rule[]
  readonly steps: readonly Step[]
}

export const KEY_COUNT = 4

export const DEFINITIONS = `
  create extension citext;
  create type mood as enum ('sad', 'so so', 'glad', 'wild');
  create type pair as (a integer, b timestamptz);
  create domain moment as timestamptz check (value > '1000-01-01');
  create domain birthday as date;
  create domain document as jsonb;
  create function guard() returns trigger language plpgsql as $$ begin
    if new.n = -2 then raise exception 'not two' using errcode = 'AP001'; end if; return new; end $$;
  create function tidy() returns trigger language plpgsql as $$ begin
    new.note := upper(new.note); new.revision := coalesce(old.revision, 0) + 1; return new; end $$`

/** The SQL that adds each rule to a table. `$T` is a placeholder for the table name. */
export const RULES: Readonly<Record<Rule, string>> = {
  check: 'alter table $T add check (n <> -1)',
  required: 'alter table $T alter n set not null',
  guard: 'create trigger guard before insert or update on $T for each row execute function guard()',
  tidy: 'create trigger tidy before insert or update on $T for each row execute function tidy()',
  policy:
    'alter table $T enable row level security; create policy p on $T using (true) with check (n is distinct from -3)',
  generated: 'alter table $T add twice integer generated always as (2 * n) stored',
}

const WEIGHTS: Readonly<Record<Kind, number>> = {
  get: 4,
  edit: 8,
  writeBack: 3,
  set: 5,
  mset: 2,
  delete: 1,
  replace: 1,
  evict: 1,
  stale: 1,
  flush: 2,
  add: 1,
  drop: 1,
  widen: 1,
}

/**
 * The time zones in which the steps run. The sample times below avoid the hours that these zones skip at the start of
 * daylight saving time.
 */
const ZONES = ['UTC', 'Europe/Berlin', 'America/Los_Angeles', 'Asia/Kolkata', 'Pacific/Kiritimati']
const MICROS = '2026-01-05 10:00:00.123456'
const HUGE = '{"chat": 1234567890123456789, "rate": 1.10}'
const NULL: Sample = [() => null, 'null']

const text = (value: string): string => `'${value.replaceAll("'", "''")}'`
const same = (value: unknown, sql = String(value)): Sample => [() => value, text(sql)]
const json = (value: unknown): Sample => same(value, JSON.stringify(value))
const local = (time: string, sql = time): Sample => [() => new Date(time), text(sql)]
const type = (sql: string, seeds: string[], samples: Sample[], wider?: string): ColumnType => ({
  sql,
  seeds: seeds.map(text),
  // Do not write SQL NULL to a column that may initially hold the JSON null, because both are loaded as `null`.
  samples: seeds.includes('null') ? samples : [...samples, NULL],
  ...(wider !== undefined && { wider }),
})

const DOCUMENTS = [json({ a: [1, null], b: 'é"\\' }), json([1, 'x']), json('text'), json(7), json(false)]
const DOCUMENT_SEEDS = [HUGE, 'null', '"null"', '[1e400]', '{"b":  1, "a": 2, "a": -0.0}', '{"__proto__": 1}']
const DAYS = [local('2024-02-29T00:00'), local('1850-03-01T00:00'), same('2001-02-03'), same(Infinity)]
const DAY_SEEDS = ['1990-05-11', '1880-01-01', '0044-03-15 BC', '0099-12-31', '12000-01-01', '-infinity']
const INSTANTS = [
  local('2024-03-01T23:30:00.120Z'),
  local('1850-01-01T00:00:00Z'),
  same('2020-01-01 00:00:00.000001Z'),
]
const FAR = [
  local('-000043-03-15T12:00Z', '0044-03-15 12:00Z BC'),
  local('+012000-01-01T00:00Z', '12000-01-01Z'),
]

const TYPES: readonly ColumnType[] = [
  type('integer', ['0', '-2147483648'], [same(5), same('6')], 'bigint'),
  type(
    'bigint',
    ['9223372036854775807'],
    [same(2n ** 62n + 1n), same('-9007199254740993'), same(3)],
    'numeric',
  ),
  type(
    'numeric',
    ['1.10', 'NaN', '123456789012345678901234567890.123'],
    [same('2.50'), same(1e21), same(0.1)],
  ),
  type('numeric(8, 2)', ['1.5'], [same('1.25'), same(3)], 'numeric(12, 2)'),
  type('numeric(4, 1)', ['1.5'], [same('1.25'), same(0.04)]),
  type('numeric[]', ['{1.123456789012345678,NULL}', '{NaN,1.10}'], [same(['2.50', 3], '{2.50,3}')]),
  type('real', ['0.1', 'NaN', '-0'], [same(1 / 3), same(-Infinity)]),
  type('float8', ['0.30000000000000004', 'NaN', 'Infinity', '-0'], [same(Number.NaN), same(5e-324)]),
  type('float8[]', ['{NaN,-0,Infinity}'], [same([Number.NaN, 0.1], '{NaN,0.1}')]),
  type('money', ['12.34'], [same('5.60')]),
  type('boolean', ['t', 'f'], [same(true), same(false)]),
  type('varchar(9)', ['', ' a ', 'NULL'], [same("o'\\😀"), same('')], 'text'),
  type('char(4)', ['a'], [same('bc'), same('abcd')]),
  type('citext', ['Ada'], [same('ADA'), same('ada')]),
  type(
    'text[]',
    ['{"a,b",NULL,"NULL",""}', '[0:1]={a,b}', '{}'],
    [same(['"', null], '{"\\"",NULL}'), same([], '{}')],
  ),
  type('integer[]', ['{{1,2},{3,NULL}}'], [same([[1], [2]], '{{1},{2}}')]),
  type(
    'bytea',
    ['\\x00ff5c', ''],
    [same(Buffer.from([92, 0]), '\\x5c00'), same(new Uint8Array([1]), '\\x01')],
  ),
  type('bytea[]', ['{"\\\\x00",NULL}'], [same([Buffer.from([7])], '{"\\\\x07"}')]),
  type('uuid', ['0a1b2c3d-0000-4000-8000-000000000000'], [same('FFFFFFFF-0000-4000-8000-000000000000')]),
  type('json', DOCUMENT_SEEDS, DOCUMENTS),
  type('jsonb', DOCUMENT_SEEDS, DOCUMENTS),
  type('document', DOCUMENT_SEEDS, DOCUMENTS),
  type(
    'jsonb[]',
    ['{"null",NULL,12345678901234567890}'],
    [same([{ a: 1 }, 'x'], '{"{\\"a\\":1}","\\"x\\""}')],
  ),
  type('date', DAY_SEEDS, DAYS, 'timestamp'),
  type('birthday', DAY_SEEDS, DAYS),
  type(
    'date[]',
    ['{1990-05-11,NULL,infinity,1880-01-01}'],
    [[() => [new Date(2024, 6, 1)], `'{2024-07-01}'`]],
  ),
  type(
    'timestamp',
    [MICROS, '1880-01-01 00:00:00.000001', '2025-10-26 02:30:00.000999', '0044-03-15 10:00 BC', 'infinity'],
    [local('2024-07-01T23:30:00.120'), local('1850-03-01T01:02:03'), same('2020-01-01 00:00:00.000001')],
  ),
  type('timestamp(0)', [MICROS], [local('2024-07-01T23:30:00.620')]),
  type(
    'timestamp[]',
    [`{"${MICROS}","2026-07-05 10:00"}`],
    [[() => [new Date(2024, 6, 1, 5)], `'{2024-07-01 05:00}'`]],
  ),
  type(
    'timestamptz',
    [`${MICROS}Z`, '0044-03-15 10:00Z BC', '290000-01-01Z', 'infinity'],
    [...INSTANTS, ...FAR],
  ),
  type('moment', [`${MICROS}Z`], INSTANTS),
  type('timetz', ['10:00:00.123456+05:30'], [same('24:00:00+00')]),
  type('interval', ['1 mon -2 days 00:00:00.000001'], [same('1 day'), same('24 hours')]),
  type('interval[]', ['{"1 mon",NULL}'], [same(['2 days'], '{"2 days"}')]),
  type('mood', ['so so'], [same('glad'), same('sad')], 'text'),
  type('mood[]', ['{"so so",sad}'], [same(['glad'], '{glad}')]),
  type('pair', [`(1,"${MICROS}Z")`, '(,)'], [same('(2,)')]),
  type('tstzrange', [`["${MICROS}Z",)`, 'empty'], [same('[2020-01-01Z,2021-01-01Z)')]),
  type('inet', ['10.0.0.1/8'], [same('::1')]),
  type('bit(3)', ['101'], [same('010')]),
  type('point', ['(0.1,2)'], [same('(3,4)')]),
  type('tsvector', ['a:1 b:2'], [same('c d')]),
]

const uuid = (n: number): string => `abcdef00-0000-4000-8000-00000000000${n}`
const moods = ['sad', 'so so', 'glad', 'wild']

const KEY_SHAPES: readonly KeyShape[] = [
  { columns: { id: 'integer' }, of: (n) => [`${n - 1}`, `${n - 1}`] },
  { columns: { id: 'text' }, of: (n) => [`a:'{${n}}"\\`, text(`a:'{${n}}"\\`)] },
  {
    columns: { id: 'uuid' },
    pattern: 'device:{id}',
    of: (n) => [`device:${uuid(n).toUpperCase()}`, text(uuid(n))],
  },
  { columns: { id: 'citext' }, of: (n) => [`Ada${n}`, `'ada${n}'`] },
  {
    columns: { tenant: 'bigint', id: 'varchar(5)' },
    of: (n) => [`${n % 2}:a:${n >> 1}`, `${n % 2}`, `'a:${n >> 1}'`],
  },
  {
    columns: { day: 'date', mood: 'mood', code: 'char(3)' },
    pattern: '{code}/{mood}@{day}',
    of: (n) => [`x/${moods[n]}@2026-01-31`, `'2026-01-31'`, `'${moods[n]}'`, `'x'`],
  },
]

const column = fc.record({ type: fc.constantFrom(...TYPES), hasDefault: fc.boolean() })
const edit = fc.record({
  key: fc.nat(KEY_COUNT - 1),
  cells: fc.array(fc.tuple(fc.nat(999), fc.nat(999)), { maxLength: 3 }),
  n: fc.oneof({ arbitrary: fc.constant(undefined), weight: 3 }, fc.constantFrom(1, 2, -1, -2, -3, null)),
})
const step = fc.record({
  kind: fc.constantFrom(
    ...Object.entries(WEIGHTS).flatMap(([kind, weight]) => Array<Kind>(weight).fill(kind as Kind)),
  ),
  release: fc.constantFrom<Release>('chosen', 'running', 'latest'),
  zone: fc.constantFrom(...ZONES),
  edit,
  more: fc.array(edit, { maxLength: 3 }),
  column,
})

export const plans: fc.Arbitrary<Plan> = fc.noBias(
  fc.record({
    key: fc.constantFrom(...KEY_SHAPES),
    columns: fc.array(column, { minLength: 4, maxLength: 12 }),
    rules: fc.subarray(Object.keys(RULES) as Rule[]),
    steps: fc.array(step, { minLength: 30, maxLength: 40 }),
  }),
)
