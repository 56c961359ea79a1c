/**
 * Maintains the numbers that order writes to the database. Each write of a row has a *stamp*. The high bits of a stamp
 * are the *generation*, which increases whenever the region or cluster is recreated. A write with a lower stamp than
 * the stored stamp is ignored without an error, so damage to the tables of stamps and generations would lose writes
 * silently.
 *
 * The round trip that begins a write therefore checks that the definition of the stamps table is unchanged, and that
 * this store's generation is still recorded. Without that record, another process could be assigned a lower generation.
 */

import { lostGenerations, misconfigured } from '../stores/store-calls.ts'
import {
  type Begin,
  createIfMissing,
  describe,
  nameOf,
  type Relation,
  revisionOf,
  STAMP_TYPE,
  type Table,
  TableChanged,
} from './catalog.ts'
import type { Query } from './connections.ts'
import { checkVisible } from './sessions.ts'

/**
 * A stamp is the number that orders the writes of a row. Its bits from this position up hold the generation, which
 * increases whenever the region or cluster is recreated.
 */
const GENERATION_SHIFT = 80n
/**
 * The minimum precision of the `stamp` column, in digits. Stamps are the numbers that order writes, and they grow by
 * 2^80 each time the region is recreated. 26 digits last for about 80 recreations, whereas fewer digits would overflow
 * almost immediately.
 */
const DIGITS_MIN = 26

export class Stamps {
  readonly #place: string
  #given: { readonly owner: string; readonly generation: number } | undefined

  constructor(place: string) {
    this.#place = place
  }

  async generation(query: Query, { generations, stamps }: Table<unknown>, owner: string): Promise<number> {
    await this.#openGenerations(query, generations)
    const lost = `select where not exists (select from ${generations}) and exists (select from ${stamps} where stamp > 0)`
    if ((await query(lost)).length > 0) throw lostGenerations(this.#place, generations)
    // Loop until `generations` has a row for `owner`. The insert below has no effect if another process has just
    // inserted the same number or the same owner.
    for (;;) {
      const [row] = await query(`select generation from ${generations} where owner = $1`, owner)
      if (row !== undefined) {
        this.#given = { owner, generation: Number(row[0]) }
        return this.#given.generation
      }
      await query(
        `insert into ${generations} (generation, owner)
         select coalesce(max(generation), 0) + 1, $1 from ${generations} on conflict do nothing`,
        owner,
      )
    }
  }

  /**
   * Validates the tables that order writes, and returns a function that begins a write transaction. On each call, that
   * function verifies that the tables are still unchanged.
   * @throws CacheError CONFIGURATION
   */
  async prepare(query: Query, table: Table<unknown>): Promise<Begin> {
    const stamps = await describe(query, table.stamps)
    if (stamps === undefined) throw new TableChanged(this.#place)
    this.#checkColumns(stamps)
    const relations = stamps.oid === table.relation.oid ? [stamps] : [table.relation, stamps]
    const security = `concat(${relations.map(({ oid }) => `row_security_active(${oid}::oid)`)})`
    const [[secured] = ['']] = await query<[string]>(`select ${security}`)
    if (secured.includes('t'))
      for (const one of relations) await checkVisible(query, this.#place, nameOf(one))
    await this.#restore(query, table)

    return async (inner, begin) => {
      const given = this.#given
      const owner = given && `(select owner from ${table.generations} where generation = ${given.generation})`
      const [found] = await inner(`${begin}; select ${revisionOf(stamps.oid)}, ${security}, ${owner ?? null}`)
      if (found?.[0] !== stamps.revision || found[1] !== secured || found[2] !== (given?.owner ?? null))
        throw new TableChanged(this.#place)
      return { isSecured: secured.startsWith('t') }
    }
  }

  #checkColumns(stamps: Relation): void {
    const [key, stamp] = ['key', 'stamp'].map((name) => stamps.columns.find((one) => one.name === name))
    const [isNumeric, precision = Infinity, scale = 0] =
      /^numeric(?:\((\d+),(\d+)\))?$/.exec(stamp?.baseType ?? '') ?? []
    if (!isNumeric || Number(precision) - Number(scale) < DIGITS_MIN)
      throw misconfigured(
        this.#place,
        `${nameOf(stamps)} needs a column "stamp" of the type ${STAMP_TYPE}; restore it`,
      )
    // Require a unique index on the key column, except in a view, which has no indexes. If a view's underlying table
    // lacks the index, the write itself fails later.
    if (!stamps.isView && !stamps.uniques.some((unique) => unique.length === 1 && unique[0] === key?.number))
      throw misconfigured(this.#place, `${nameOf(stamps)} needs the primary key "key"; restore it`)
  }

  /**
   * Inserts this store's row into the `generations` table again if the row is missing. A tool may have dropped the
   * table, or a database failover may have lost the table's last row.
   */
  async #restore(query: Query, { generations, stamps }: Table<unknown>): Promise<void> {
    if (this.#given === undefined) return
    const { generation, owner } = this.#given
    const recorded = `select from ${generations} where generation = $1 and owner = $2`
    await this.#openGenerations(query, generations)
    if ((await query(recorded, generation, owner)).length > 0) return
    await query(
      `insert into ${generations} (generation, owner) select $1::integer, $2::text
       where coalesce((select max(generation) from ${generations}) = $1 - 1, true)
         and not exists (select from ${stamps} where stamp >= $3::numeric) on conflict do nothing`,
      generation,
      owner,
      BigInt(generation + 1) << GENERATION_SHIFT,
    )
    if ((await query(recorded, generation, owner)).length === 0)
      throw misconfigured(
        this.#place,
        `${generations} has lost the generation ${generation} of this process, and others have taken its place; restore that table, or restart this process`,
      )
  }

  async #openGenerations(query: Query, generations: string): Promise<void> {
    await createIfMissing(query, generations, 'generation integer primary key, owner text not null unique')
    await checkVisible(query, this.#place, generations)
  }
}
