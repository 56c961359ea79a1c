/**
 * Applies the same random changes to one table through the cache, and to a twin table as plain SQL. After a flush, both
 * tables must have the same rows.
 *
 * Write-behind merges the writes of a key, so triggers and constraints see only the merged write. If the tables have
 * triggers or constraints, the twin therefore receives the same merged write at the flush. Otherwise, the twin receives
 * each change immediately.
 */

import * as fc from 'fast-check'
import pg from 'pg'
import { beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import type { Cache } from '../../src/client/cache.ts'
import type { CacheClient } from '../../src/client/cache-client.ts'
import { resultsOfMset } from '../../src/client/operations/mset-results.ts'
import { connect } from '../../src/index.ts'
import { type PostgresStore, postgresStore } from '../../src/integrations/postgres.ts'
import type { WriteMode } from '../../src/topology/region-settings.ts'
import { never } from '../contract/data-store.contract.ts'
import { postgresInstalled } from '../harness/databases/postgres-server.ts'
import { startNodeCluster } from '../support/clusters/node-cluster.ts'
import { type Row, sharePostgres } from '../support/databases/shared-postgres.ts'
import { PATIENT } from '../support/runner/patience.ts'
import {
  type ColumnPlan,
  type ColumnType,
  DEFINITIONS,
  type Edit,
  KEY_COUNT,
  type Plan,
  plans,
  type Release,
  RULES,
  type Sample,
  type Step,
} from './twin-plans.ts'

const PORT = 21420
/** The number of random runs for each write mode. Set `TWIN_RUNS=500 PROPERTY_SEED=random` for a deeper search. */
const RUNS = Number(process.env['TWIN_RUNS'] ?? 12)
const KEYS = Array.from({ length: KEY_COUNT }, (_, key) => key)
/**
 * The columns that one of the simulated applications (named `chosen`) passes in the store option `columns`. No
 * migration drops these columns.
 */
const CHOSEN = ['note', 'n', 'c0', 'c1']

interface Application {
  readonly cache: Cache
  readonly rows: ReturnType<typeof regionOf>
  readonly store: PostgresStore<Row>
}

interface Setting {
  readonly sql: (text: string) => Promise<Row[]>
  /** A pool that connects as the role `app`, to which row security applies. */
  readonly pool: pg.Pool
  readonly nodes: readonly string[]
  readonly mode: WriteMode
}

/** The merged change for one key that has not yet been applied to the twin table. */
interface Change {
  readonly isDeleted: boolean
  readonly cells: Readonly<Record<string, string>> | undefined
}

describe.skipIf(!postgresInstalled)('a table that is written through the cache', () => {
  const { sql, appUrl } = sharePostgres(PORT)
  const pool = new pg.Pool({ connectionString: appUrl })
  let nodes: readonly string[]

  beforeAll(async () => {
    await sql(DEFINITIONS)
    const regions = { through: { write: 'through' }, behind: { write: 'behind' } }
    const cluster = await startNodeCluster(PORT + 1, 1, { regions, replication: { partitions: 4 } })
    nodes = cluster.addresses
    return async () => void (await Promise.all([cluster.close(), pool.end()]))
  })

  it.each(['through', 'behind'] as const)(
    'has the same rows as a second table that receives the same changes as plain SQL (write-%s)',
    async (mode) => {
      onTestFinished(() => void vi.unstubAllEnvs())
      const property = fc.property(plans, async (plan) => {
        await using twins = new Twins({ sql, pool, nodes, mode }, plan)
        await twins.run()
      })
      await fc.assert(property, {
        numRuns: RUNS,
        endOnFailure: true,
        plugins: [
          () => ({
            onAllRunsComplete: ({ failed, seed, numRuns, errorInstance: cause }) => {
              if (failed) throw new Error(`run ${numRuns} of PROPERTY_SEED=${seed} failed`, { cause })
            },
          }),
        ],
      })
    },
  )
})

class Twins implements AsyncDisposable {
  readonly #setting: Setting
  readonly #plan: Plan
  readonly #types = new Map<string, ColumnType>()
  readonly #releases = new Map<Release, Application>()
  readonly #opened: Application[] = []
  readonly #changes = new Map<number, Change>()
  readonly #history: string[] = []
  #columnCount = 0
  #noteCount = 0

  constructor(setting: Setting, plan: Plan) {
    this.#setting = setting
    this.#plan = plan
  }

  async run(): Promise<void> {
    try {
      await this.#create()
      for (const release of ['chosen', 'running', 'latest'] as const) await this.#start(release)
      for (const step of this.#plan.steps) {
        vi.stubEnv('TZ', step.zone)
        this.#history.push(`${step.kind} of key ${step.edit.key} by ${step.release} in ${step.zone}`)
        await this.#step(step)
      }
      await this.#flush(await this.#open())
    } catch (cause) {
      throw new Error(this.#history.join('\n'), { cause })
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#opened.map(({ cache }) => cache.close()))
    const { cache, rows } = await this.#open()
    await dropFailed(rows)
    await rows.clear()
    await cache.close()
    await this.#setting.sql(
      'drop table if exists cached, twin, cached_cache_stamps, cached_cache_generations',
    )
  }

  async #create(): Promise<void> {
    const { key, columns, rules } = this.#plan
    const keyNames = Object.keys(key.columns)
    const definitions = [
      ...Object.entries(key.columns).map((column) => column.join(' ')),
      'note text, n integer default 0, revision integer default 0',
      ...columns.map((column) => this.#define(column)),
    ]
    // Insert initial rows for all keys except the last, so that one key starts without a row.
    const rows = KEYS.slice(0, -1).map((n) => {
      const seeds = columns.map(({ type }, i) => at(type.seeds, n + i + columns.length))
      return `(${[...key.of(n).slice(1), ...seeds]})`
    })
    await this.#onBoth(`create table $T (${definitions}, primary key (${keyNames})); grant all on $T to app;
      insert into $T (${[...keyNames, ...this.#types.keys()]}) values ${rows};
      ${rules.map((rule) => RULES[rule]).join(';')}`)
  }

  async #step({ kind, release, edit, more, column }: Step): Promise<unknown> {
    const { rows } = this.#release(release)
    const [key] = this.#plan.key.of(edit.key)
    const [name, type] = at([...this.#types], edit.cells[0]?.[0] ?? 0)
    switch (kind) {
      case 'get':
        return rows.get(key)
      case 'edit':
        return this.#set(release, edit, await rows.get(key))
      case 'writeBack': {
        const row = await rows.get(key)
        return row && rows.set(key, row)
      }
      case 'set':
        return this.#set(release, edit, undefined)
      case 'mset':
        return this.#mset(release, [edit, ...more, { ...at([edit, ...more], 1), key: edit.key }])
      case 'delete':
      case 'replace':
        await rows.delete(key)
        await this.#change(edit.key, undefined)
        return kind === 'replace' && this.#set(release, edit, undefined)
      case 'evict':
        return rows.evict(key)
      case 'stale':
        return rows.delete(key, { mode: 'stale' })
      case 'flush':
        if (release !== 'chosen') return this.#flush(this.#release(release))
        // Flush a second time with a new client that knows all columns. The application named `chosen` knows only some
        // columns, so it cannot flush writes to the other columns.
        await rows.flush().catch((error: unknown) => expectOutcome(error, false))
        return this.#flush(await this.#open())
      case 'add':
        return this.#migrate(`add ${this.#define(column)}`)
      case 'drop':
        return !CHOSEN.includes(name) && this.#types.delete(name) && this.#migrate(`drop ${name}`)
      case 'widen':
        return this.#widen(name, type)
    }
  }

  async #set(release: Release, edit: Edit, read: Row | undefined): Promise<void> {
    const { members, cells } = this.#buildWrite(release, edit)
    const [key] = this.#plan.key.of(edit.key)
    const writing = this.#release(release).rows.set(key, { ...read, ...members })
    const outcome = await writing.catch((error: unknown) => error)
    expectOutcome(outcome, await this.#change(edit.key, cells))
  }

  async #mset(release: Release, edits: readonly Edit[]): Promise<void> {
    const entries = edits.map((edit) => ({ n: edit.key, ...this.#buildWrite(release, edit) }))
    const keyOf = (n: number): string => this.#plan.key.of(n)[0]
    const outcomes = await resultsOfMset(
      this.#release(release).rows.mset(entries.map(({ n, members }) => [keyOf(n), members] as const)),
    )
    const accepted = new Map<number, boolean>()
    for (const { n, cells } of entries)
      accepted.set(n, (await this.#change(n, cells)) && accepted.get(n) !== false)
    for (const [n, isAccepted] of accepted) expectOutcome(outcomes.get(keyOf(n)), isAccepted)
  }

  /**
   * Builds the fields of a write, both as JavaScript values and as SQL literals. Each write sets a new `note`, so that
   * it always changes the row. A write that changed nothing would fire triggers as a plain UPDATE but not through the
   * cache, and the two tables would diverge.
   */
  #buildWrite(release: Release, { key, cells, n }: Edit): { members: Row; cells: Record<string, string> } {
    const note = `note ${++this.#noteCount}`
    const samples = new Map<string, Sample>([['note', [() => note, `'${note}'`]]])
    if (n !== undefined) samples.set('n', [() => n, String(n)])
    const known = [...this.#types].filter(([name]) => release !== 'chosen' || CHOSEN.includes(name))
    for (const [column, sample] of cells) {
      const [name, type] = at(known, column)
      samples.set(name, at(type.samples, sample))
    }
    const all = [...samples]
    this.#history.push(`  key ${key}: ${all.map(([name, [, sql]]) => `${name} = ${sql}`)}`)
    return {
      members: Object.fromEntries(all.map(([name, [member]]) => [name, member()])),
      cells: Object.fromEntries(all.map(([name, [, sql]]) => [name, sql])),
    }
  }

  /**
   * Applies a change to the twin table, or merges it into the change that is applied at the next flush.
   * @param cells the new column values, or undefined for a deletion
   * @returns false if the twin has refused the change
   */
  async #change(key: number, cells: Change['cells']): Promise<boolean> {
    const earlier = this.#changes.get(key)
    const change = {
      isDeleted: cells === undefined || earlier?.isDeleted === true,
      cells: cells && { ...earlier?.cells, ...cells },
    }
    if (this.#setting.mode === 'through' || this.#plan.rules.every((rule) => rule === 'generated'))
      return this.#apply(key, change)
    this.#changes.set(key, change)
    return true
  }

  async #apply(key: number, { isDeleted, cells }: Change): Promise<boolean> {
    const { pool } = this.#setting
    const keyNames = Object.keys(this.#plan.key.columns)
    const keyValues = this.#plan.key.of(key).slice(1)
    const where = `where (${keyNames}) = (${keyValues})`
    if (isDeleted) await pool.query(`delete from twin ${where}`)
    if (cells === undefined) return true
    const kept = Object.entries(cells).filter(([name]) => CHOSEN.includes(name) || this.#types.has(name))
    const [names, values] = [kept.map(([name]) => name), kept.map(([, value]) => value)]
    const session = await pool.connect()
    try {
      const { rowCount } = await session.query(
        `update twin set ${kept.map((cell) => cell.join('='))} ${where}`,
      )
      if (rowCount === 0)
        await session.query(
          `insert into twin (${[...keyNames, ...names]}) values (${[...keyValues, ...values]})`,
        )
      return true
    } catch (error) {
      if (/^(23502|23514|42501|AP001)$/.test(Object(error).code)) return false
      throw error
    } finally {
      session.release()
    }
  }

  async #flush({ rows }: Application): Promise<void> {
    const outcome = await rows.flush().catch((error: unknown) => error)
    const refused: number[] = []
    for (const [key, change] of this.#changes) if (!(await this.#apply(key, change))) refused.push(key)
    this.#changes.clear()
    expectOutcome(outcome, refused.length === 0)
    const reasons = await dropFailed(rows)
    expect(reasons, reasons.join('\n')).toHaveLength(refused.length)
    const textOf = (table: string): Promise<Row[]> =>
      this.#setting.sql(`select t::text from ${table} t order by ${Object.keys(this.#plan.key.columns)}`)
    expect(await textOf('cached')).toEqual(await textOf('twin'))
    // Compare cached reads with the table. Skip some keys so that they stay uncached, because these reads fill the
    // cache.
    for (const n of KEYS.slice(this.#noteCount % KEY_COUNT))
      for (const { rows, store } of [this.#release('latest'), this.#release('chosen')]) {
        const [key] = this.#plan.key.of(n)
        const spelt = key.replace(/Ada|ABCDEF/, (part) => part.toLowerCase())
        expect(await rows.get(key)).toStrictEqual((await store.load([spelt], never)).get(spelt))
      }
  }

  /** Changes a column to a wider type, and then clears the cache, because cached rows still have the old type. */
  async #widen(name: string, { wider, ...type }: ColumnType): Promise<void> {
    if (wider === undefined) return
    // Flush before changing the column's type. After the type change, a pending write that changes nothing would look
    // like a real change. It would then fire the trigger in the cached table but not in the twin table.
    if (this.#plan.rules.includes('tidy')) await this.#flush(this.#release('running'))
    this.#types.set(name, type)
    await this.#migrate(`alter ${name} type ${wider}`)
    await this.#release('latest').rows.clear()
  }

  async #migrate(action: string): Promise<void> {
    await this.#onBoth(`alter table $T ${action}`)
    await this.#start('latest')
  }

  #define({ type, hasDefault }: ColumnPlan): string {
    const name = `c${this.#columnCount++}`
    this.#types.set(name, type)
    return `${name} ${type.sql}${hasDefault ? ` default ${at(type.seeds, this.#columnCount)}` : ''}`
  }

  async #onBoth(text: string): Promise<void> {
    this.#history.push(text)
    await this.#setting.sql(['cached', 'twin'].map((table) => text.replaceAll('$T', table)).join(';'))
  }

  async #start(release: Release): Promise<void> {
    this.#releases.set(release, await this.#open(release === 'chosen' ? CHOSEN : undefined))
  }

  #release(release: Release): Application {
    return this.#releases.get(release) ?? expect.unreachable()
  }

  async #open(columns?: readonly string[]): Promise<Application> {
    const { pool, nodes, mode } = this.#setting
    const { key } = this.#plan
    const store = postgresStore<Row>({
      pool,
      table: 'cached',
      key: Object.keys(key.columns),
      keyPattern: key.pattern,
      columns,
    })
    const cache = await connect({ ...PATIENT, nodes })
    cache.on('storeError', () => {})
    const application = { cache, store, rows: regionOf(cache, mode, store) }
    this.#opened.push(application)
    return application
  }
}

function regionOf(cache: Cache, name: string, store: PostgresStore<Row>) {
  return cache.region(name, { store, flushInterval: '1h', storeTimeout: '1m' })
}

function expectOutcome(outcome: unknown, isAccepted: boolean): void {
  if (!isAccepted) expect(outcome).toMatchObject({ code: 'INVALID_ARGUMENT' })
  else if (outcome instanceof Error) throw outcome
}

/**
 * Drops the region's failed writes, as an operator would.
 * @returns the reasons why the writes were refused
 */
async function dropFailed(rows: unknown): Promise<unknown[]> {
  const { pendingWrites } = rows as CacheClient
  const reasons: unknown[] = []
  for await (const page of pendingWrites.list('failed')) {
    reasons.push(...page.map(({ reason }) => reason))
    await pendingWrites.change('drop', page)
  }
  return reasons
}

function at<T>(list: readonly T[], index: number): T {
  return list[index % list.length] ?? expect.unreachable()
}
