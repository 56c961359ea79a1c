/** Tests this release on the tables, pending writes and outboxes that earlier releases left in PostgreSQL. */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import { connect } from '../../src/index.ts'
import { invalidatorSql, postgresInvalidator, postgresStore } from '../../src/integrations/postgres.ts'
import { silentLog } from '../../src/kernel/log.ts'
import { CacheNode } from '../../src/node/cache-node.ts'
import { extracted } from '../fixtures/fixtures.ts'
import { postgresInstalled, postgresUrl } from '../harness/databases/postgres-server.ts'
import { cacheWith, type Row, sharePostgres } from '../support/databases/shared-postgres.ts'
import { PATIENT } from '../support/runner/patience.ts'

const PORT = 21428
/** The address of the node in the stored topology. */
const ADDRESS = '127.0.0.1:21429'

describe.skipIf(!postgresInstalled)('with PostgreSQL', () => {
  const { sql, column } = sharePostgres(PORT)
  const url = postgresUrl(PORT)
  let folder: string
  const stored = (name: string): string => readFileSync(join(folder, `${name}.sql`), 'utf8')

  beforeEach(async () => {
    folder = extracted('postgres')
    await sql('drop schema if exists own, public cascade; create schema public')
    // The dump changes the settings of its session, which the pool reuses.
    await sql(`${stored('dump')}; reset all`)
  })

  it.each(['public', 'own'])('the outbox and triggers in the schema %s keep working', async (schema) => {
    const table = `products_${schema}`
    const triggers = [{ table, region: 'default', tags: ['product:{id}'] }]
    const { up, down } = invalidatorSql({ schema, triggers })
    const triggerCount = async () =>
      (await column(`select from pg_trigger where tgrelid = '${table}'::regclass`)).length
    const rows = () => column(`select t::text from ${schema}.ringcache_invalidations t order by id`)
    const waiting = await rows()
    await sql(up)
    expect([waiting.length, await rows(), await triggerCount()]).toEqual([1, waiting, 2])
    await sql(stored(`${schema}-down`))
    expect(await triggerCount()).toBe(0)
    // The old migration adds a second pair of triggers when the table's name is spelled differently.
    await sql(stored(`${schema}-up`) + stored(`${schema}-up-qualified`))
    expect(await triggerCount()).toBe(4)
    await sql(down)
    expect(await triggerCount()).toBe(0)
    await sql(stored(`${schema}-up`))

    const errors: unknown[] = []
    const onError = (error: unknown) => errors.push(error)
    await using cache = await cacheWith({})
    await cache.set('waiting', 1, { tags: ['product:0'] })
    await using invalidator = await postgresInvalidator(cache, { url, schema, triggers, onError })
    await invalidator.check()
    // Each row is inserted while a migration runs.
    for (const [i, migration] of ['select', up, up, stored(`${schema}-up`), up].entries()) {
      await cache.set('page', 1, { tags: [`product:${i + 1}`] })
      await Promise.all([sql(migration), sql(`insert into ${table} values (${i + 1})`)])
      await invalidator.flush({ timeout: '100s' })
      expect(await cache.mget(['waiting', 'page'])).toEqual([undefined, undefined])
    }
    await invalidator.check()
    expect([await triggerCount(), errors]).toEqual([2, []])
  })

  it('stored rows are read, and pending writes reach their tables', async () => {
    const config = join(folder, 'cluster.yaml')
    await using _node = await CacheNode.start({ config, nodeId: 'n1', log: silentLog, isEmbedded: true })
    await using cache = await connect({ ...PATIENT, nodes: [ADDRESS] })
    const open = (table: string, key?: string) => {
      const store = postgresStore<Row>({ url, table, key })
      onTestFinished(() => store.close())
      return cache.region(table, { store, flushInterval: '1h', storeTimeout: '1m' })
    }
    const [users, pairs] = [open('users', 'id'), open('pairs')]

    await users.flush()
    const rows = await column('select t::text from users t order by id')
    expect(rows).toEqual(['(1,Ada,1,1990-05-11)', '(2,Bo,7,)'])

    await pairs.flush()
    await pairs.clear()
    expect(await pairs.mget(['flushed', 'pending'])).toEqual([1, 2].map((n) => ({ n, born: new Date(5) })))
  })
})
