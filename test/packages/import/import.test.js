import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CacheError, connect } from 'ringcache'
import { cassandraStore } from 'ringcache/cassandra'
import { kafka } from 'ringcache/kafka'
import { CacheNode } from 'ringcache/node'
import { startTracing } from 'ringcache/otel'
import { postgresStore } from 'ringcache/postgres'
import { createTestCluster, dataStoreContract, memoryStore } from 'ringcache/testing'

test('an embedded cache returns what was set', async () => {
  const cache = await connect({ embedded: true, timeout: '30s' })
  await cache.set('user:1', { name: 'Ada', since: new Date(0) }, { ttl: '10m' })
  assert.deepEqual(await cache.get('user:1'), { name: 'Ada', since: new Date(0) })
  await cache.close()
})

test('errors are CacheErrors', async () => {
  await assert.rejects(
    connect({}),
    (error) => error instanceof CacheError && error.code === 'INVALID_ARGUMENT',
  )
})

test('the entry points ringcache/node and ringcache/testing can be imported', () => {
  assert.equal(typeof CacheNode.start, 'function')
  assert.equal(typeof createTestCluster, 'function')
})

test('startTracing names the packages to install if OpenTelemetry is missing', async () => {
  await assert.rejects(startTracing(), { code: 'CONFIGURATION', message: /npm install @opentelemetry\/api`/ })
  await assert.rejects(startTracing({ endpoint: 'http://127.0.0.1:1', serviceName: 'shop' }), {
    code: 'CONFIGURATION',
    message: /npm install @opentelemetry\/api .*sdk-trace .*resources .*exporter-trace-otlp-http`/,
  })
})

test('a database store names the package to install if its driver is missing', async () => {
  const { signal } = new AbortController()
  const postgres = postgresStore({ url: 'postgres://127.0.0.1:1/none', table: 't' })
  await assert.rejects(postgres.load(['1'], signal), { code: 'CONFIGURATION', message: /npm install pg/ })
  const cassandra = cassandraStore({
    contactPoints: ['127.0.0.1:1'],
    localDataCenter: 'dc1',
    keyspace: 'k',
    table: 't',
  })
  await assert.rejects(cassandra.load(['1'], signal), {
    code: 'CONFIGURATION',
    message: /npm install cassandra-driver/,
  })
})

test('the Kafka bus reports its missing client package', async () => {
  await assert.rejects(async () => kafka({ brokers: ['127.0.0.1:1'], topic: 't' }).open({}), {
    code: 'CONFIGURATION',
    message: /npm install @platformatic\/kafka/,
  })
})

for (const { name, run } of dataStoreContract({ store: memoryStore(), value: (n) => ({ n }) }))
  test(name, run)
