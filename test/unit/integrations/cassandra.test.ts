/**
 * Tests the requests that the Cassandra store makes through its client. test/services tests the store against a real
 * server.
 */

import { setImmediate } from 'node:timers/promises'
import cassandra from 'cassandra-driver'
import { expect, it, onTestFinished, vi } from 'vitest'
import { type CassandraStoreOptions, cassandraStore } from '../../../src/integrations/cassandra.ts'

const { localOne, quorum, localQuorum, serial, localSerial, all } = cassandra.types.consistencies
const MIB = 1024 * 1024
const signal = (): AbortSignal => new AbortController().signal
const keys = (count: number): string[] => Array.from({ length: count }, (_, i) => `k${i}`)

/**
 * Creates a store with a driver client that never connects. `answer` handles all statements except the schema setup.
 */
function storeOn(
  answer: (query: string, params: unknown[], options: cassandra.QueryOptions) => Promise<object>,
  ofClient: cassandra.DseClientOptions = {},
  options: Partial<CassandraStoreOptions> = {},
) {
  const client = new cassandra.Client({ contactPoints: ['127.0.0.1'], ...ofClient })
  const execute: typeof answer = async (query, ...rest) =>
    /^create|system_schema/.test(query) ? {} : answer(query, ...rest)
  return cassandraStore({ client: Object.assign(client, { execute }), keyspace: 'k', table: 't', ...options })
}

it('the Cassandra store limits its concurrent requests, including the unfinished requests of aborted calls', async () => {
  const warn = vi.spyOn(process, 'emitWarning')
  onTestFinished(() => warn.mockRestore())
  const ends: ((result: object) => void)[] = []
  const store = storeOn(() => new Promise((resolve) => ends.push(resolve)))
  const stops = keys(5).map(() => new AbortController())
  const aborted = Promise.allSettled(stops.map((stop) => store.load(keys(100), stop.signal)))
  await setImmediate()
  expect(ends).toHaveLength(128)
  for (const stop of stops) stop.abort()
  await aborted
  const later = store.load(['later'], signal())
  await setImmediate()
  expect(ends).toHaveLength(128)
  for (const end of ends.splice(0)) end({})
  await setImmediate()
  expect(ends).toHaveLength(1)
  ends[0]?.({})
  await later
  expect(warn).not.toHaveBeenCalled()
})

it.for([MIB / 2, 5 * MIB])(
  'the Cassandra store limits the total bytes in flight, with values of %i bytes',
  async (size) => {
    let [bytes, bytesMax] = [0, 0]
    const store = storeOn(async () => {
      bytes += size
      bytesMax = Math.max(bytesMax, bytes)
      await setImmediate()
      bytes -= size
      return {}
    })
    const value = 'a'.repeat(size)
    await Promise.all(
      keys((40 * MIB) / size).map((key) => store.write([{ key, value, stamp: 1n }], signal())),
    )
    expect(bytesMax).toBeLessThanOrEqual(16 * MIB)
  },
)

it.for<[cassandra.DseClientOptions, Partial<CassandraStoreOptions>, number]>([
  [{}, {}, quorum],
  [{ queryOptions: { consistency: localOne } }, {}, quorum],
  [{ queryOptions: { consistency: localQuorum, serialConsistency: localSerial } }, {}, localQuorum],
  [{ profiles: [new cassandra.ExecutionProfile('default', { consistency: all })] }, {}, all],
  [{ queryOptions: { consistency: all } }, { consistency: 'LOCAL_QUORUM' }, localQuorum],
])(
  "the Cassandra store chooses a consistency level from its own option and the driver's setting (case %#)",
  async ([ofClient, options, level]) => {
    const used: unknown[] = []
    const rows: object[] = []
    const answer = async (query: string, params: unknown[], given: cassandra.QueryOptions) => {
      used.push(given.consistency)
      if (query.endsWith('if not exists')) {
        expect(given.serialConsistency).toBe(serial)
        rows.push({ generation: params[0], owner: params[1] })
      }
      return { rows }
    }
    const store = storeOn(answer, ofClient, options)
    await store.generation('owner', signal())
    expect(used.splice(0)).toContain(serial)
    await store.generation('owner', signal())
    await store.write([{ key: 'k', value: 1, stamp: 1n }], signal())
    await store.load(['k'], signal())
    expect(used).toEqual([level, level, level])
  },
)

it('the Cassandra store refuses a consistency level at which a read can miss a write', () => {
  expect(() => storeOn(async () => ({}), {}, { consistency: 'ONE' as never })).toThrow('can miss a write')
})

it('the Cassandra store does not blame the written row for a server error such as a full disk', async () => {
  let faults = 2
  const store = storeOn(async () => {
    if (faults-- > 0) throw new cassandra.errors.ResponseError(0x2200, 'disk usage exceeds failure threshold')
    return {}
  })
  const write = () => store.write([{ key: 'k', value: 1, stamp: 1n }], signal())
  await expect(write()).rejects.toMatchObject({ code: 'CONFIGURATION' })
  faults = 1
  await write()
})
