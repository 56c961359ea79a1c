/**
 * Tests that clients and nodes of an earlier release and of this release can share the same tables, pending writes and
 * outbox.
 */

import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { connect } from '../../src/index.ts'
import { invalidatorSql, postgresInvalidator, postgresStore } from '../../src/integrations/postgres.ts'
import { postgresInstalled, postgresUrl } from '../harness/databases/postgres-server.ts'
import { buildRelease, hasCommit, RELEASES } from '../harness/earlier-release.ts'
import { THIS_BUILD } from '../harness/launch.ts'
import { type Row, sharePostgres } from '../support/databases/shared-postgres.ts'
import { MixedProcesses } from '../support/processes/mixed-processes.ts'
import { PATIENT } from '../support/runner/patience.ts'

const PORT = 21428
const REGIONS = { through: { write: 'through' }, behind: { write: 'behind' }, pairs: { write: 'behind' } }
const BORN = new Date(1990, 4, 11)

const current = { connect, postgresStore, postgresInvalidator, invalidatorSql }

async function load(folder: string): Promise<typeof current> {
  const part = (name: string) => import(pathToFileURL(join(folder, 'dist', 'lib', name)).href)
  return { ...(await part('index.js')), ...(await part('postgres.js')) }
}

describe.skipIf(!postgresInstalled || !hasCommit(RELEASES.atLevel7))('with PostgreSQL', () => {
  const { sql, column } = sharePostgres(PORT)
  let folder: string
  let released: typeof current

  beforeAll(async () => {
    folder = buildRelease(RELEASES.atLevel7)
    released = await load(folder)
  })

  it.each(['public', 'own'])(
    'invalidators and migrations of an old and the current release work together in the schema %s',
    async (schema) => {
      const last = await load(buildRelease(RELEASES.withoutDirectPath))
      const table = `products_${schema}`
      const triggers = [{ table, region: 'default', tags: ['product:{id}'] }]
      const qualified = (one: (typeof triggers)[number]) => ({ ...one, table: `public.${table}` })
      const older = last.invalidatorSql({ schema, triggers })
      const newer = invalidatorSql({ schema, triggers })
      const triggerCount = async () =>
        (await column(`select from pg_trigger where tgrelid = '${table}'::regclass`)).length
      const rows = () => column(`select t::text from ${schema}.ringcache_invalidations t order by id`)
      await sql(`create schema if not exists ${schema}; create table ${table} (id integer); ${older.up}`)
      await sql(`insert into ${table} values (0)`)
      const waiting = await rows()
      await sql(newer.up)
      expect([waiting.length, await rows(), await triggerCount()]).toEqual([1, waiting, 2])
      await sql(older.down)
      expect(await triggerCount()).toBe(0)
      // The old migration adds a second pair of triggers when the table's name is spelled differently.
      await sql(older.up + last.invalidatorSql({ schema, triggers: triggers.map(qualified) }).up)
      expect(await triggerCount()).toBe(4)
      await sql(newer.down)
      expect(await triggerCount()).toBe(0)
      await sql(older.up)

      const processes = new MixedProcesses(PORT + 1, 1, { replication: { partitions: 4 } })
      onTestFinished(() => processes[Symbol.asyncDispose]())
      processes.start('node1', THIS_BUILD)
      const errors: unknown[] = []
      const options = { url: postgresUrl(PORT), schema, onError: (error: unknown) => errors.push(error) }
      await using oldCache = await last.connect({ ...PATIENT, nodes: processes.addresses })
      await using cache = await connect({ ...PATIENT, nodes: processes.addresses })
      await cache.set('waiting', 1, { tags: ['product:0'] })
      await using oldInvalidator = await last.postgresInvalidator(oldCache, options)
      await using invalidator = await postgresInvalidator(cache, { ...options, triggers })
      await invalidator.check()

      // Each row is inserted while a migration runs.
      const migrations = ['select', newer.up, newer.up, older.up, older.up, newer.up]
      for (const [i, migration] of migrations.entries()) {
        await cache.set('page', 1, { tags: [`product:${i + 1}`] })
        await Promise.all([sql(migration), sql(`insert into ${table} values (${i + 1})`)])
        await (i % 2 === 0 ? invalidator : oldInvalidator).flush({ timeout: '100s' })
        expect(await cache.mget(['waiting', 'page'])).toEqual([undefined, undefined])
      }
      await invalidator.check()
      expect([await triggerCount(), errors]).toEqual([2, []])
    },
  )

  describe.each(['old', 'new'])('on nodes of the %s release', (age) => {
    let nodes: readonly string[]
    beforeAll(() => {
      const processes = new MixedProcesses(PORT + 1, 1, { regions: REGIONS, replication: { partitions: 4 } })
      processes.start('node1', age === 'old' ? folder : THIS_BUILD)
      nodes = processes.addresses
      return () => processes[Symbol.asyncDispose]()
    })

    const open = async (release: typeof current, region: string, key?: string) => {
      const store = release.postgresStore<Row>({ url: postgresUrl(PORT), table: `${region}_${age}`, key })
      const cache = await release.connect({ ...PATIENT, nodes })
      onTestFinished(() => cache.close().then(() => store.close()))
      return cache.region(region, { store, flushInterval: '1h', storeTimeout: '1m' })
    }

    it.each(['through', 'behind'])(
      'old and new clients share the rows of a write-%s region',
      async (mode) => {
        const table = `${mode}_${age}`
        await sql(`create table ${table} (id integer primary key, name text, n integer default 7, born date);
        insert into ${table} values (9, 'gone')`)
        const [older, newer] = [await open(released, mode, 'id'), await open(current, mode, 'id')]
        const texts = () => column(`select t::text from ${table} t order by id`)

        await older.mset({ 1: { name: 'Ada', n: 1, born: BORN }, 2: { name: 'Bo' }, 3: { name: 'Cy' } })
        await older.delete('9')
        expect(await newer.get('1')).toStrictEqual({ name: 'Ada', n: 1, born: BORN })
        await newer.set('1', { ...(await newer.get('1')), n: 2 })
        await newer.set('3', { ...(await newer.get('3')), n: 3 })
        await newer.flush()
        expect(await texts()).toEqual(['(1,Ada,2,1990-05-11)', '(2,Bo,7,)', '(3,Cy,3,)'])
        expect(await newer.get('2')).toStrictEqual({ name: 'Bo', n: 7, born: null })

        await newer.set('4', { name: 'Di', n: 4, born: BORN })
        await newer.set('2', { born: BORN })
        await newer.delete('3')
        await older.set('4', { ...(await older.get('4')), n: 5 })
        await older.flush()
        expect(await texts()).toEqual(['(1,Ada,2,1990-05-11)', '(2,Bo,7,1990-05-11)', '(4,Di,5,1990-05-11)'])
        expect(await newer.get('2')).toStrictEqual({ name: 'Bo', n: 7, born: BORN })
      },
    )

    it('old and new clients share a table of keys and values', async () => {
      const [older, newer] = [await open(released, 'pairs'), await open(current, 'pairs')]
      for (const [n, writer, flusher] of [
        [1, older, older],
        [2, older, newer],
        [3, newer, older],
      ] as const) {
        await writer.set('a', { n, born: BORN })
        await flusher.flush()
        await flusher.clear()
        expect(await writer.get('a')).toEqual({ n, born: BORN })
      }
    })
  })
})
