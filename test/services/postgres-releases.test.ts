/** Clients and nodes of an earlier release work beside those of this one, on the same tables and pending writes. */

import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { postgresInstalled, postgresUrl } from '../../scripts/harness/databases/postgres-server.ts'
import { THIS_BUILD } from '../../scripts/harness/launch.ts'
import { connect } from '../../src/index.ts'
import { postgresStore } from '../../src/integrations/postgres.ts'
import { buildRelease, hasCommit, RELEASES } from '../support/earlier-release.ts'
import { MixedProcesses } from '../support/mixed-processes.ts'
import { PATIENT } from '../support/patience.ts'
import { type Row, sharePostgres } from '../support/shared-postgres.ts'

const PORT = 21428
const REGIONS = { through: { write: 'through' }, behind: { write: 'behind' }, pairs: { write: 'behind' } }
const BORN = new Date(1990, 4, 11)

const current = { connect, postgresStore }

describe.skipIf(!postgresInstalled || !hasCommit(RELEASES.atLevel7))('with PostgreSQL', () => {
  const { sql, column } = sharePostgres(PORT)
  let folder: string
  let released: typeof current

  beforeAll(async () => {
    folder = buildRelease(RELEASES.atLevel7)
    const part = (name: string) => import(pathToFileURL(join(folder, 'dist', 'lib', name)).href)
    released = { ...(await part('index.js')), ...(await part('postgres.js')) }
  })

  describe.each(['old', 'new'])('and %s nodes', (age) => {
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

    it.each(['through', 'behind'])('old and new clients share the rows of a write-%s', async (mode) => {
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
    })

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
