/** An application may already have an older major version of an optional package. It has to work, or be refused. */

import assert from 'node:assert/strict'
import buffer from 'node:buffer'
import { test } from 'node:test'
import { SignJWT } from 'jose'
import { connect } from 'ringcache'
import { cassandraStore } from 'ringcache/cassandra'
import { kafka } from 'ringcache/kafka'
import { postgresStore } from 'ringcache/postgres'

// avsc 4 cannot be loaded without SlowBuffer, which the applications that use it have, but Node.js 26 lacks.
buffer.SlowBuffer ??= new Proxy(Buffer, { construct: (_, [size]) => Buffer.allocUnsafeSlow(size) })
const { avro } = await import('ringcache/avro')

const { freePort, PATIENT, startNode } = await import(
  `${process.env.RINGCACHE_CHECKOUT}/test/packages/documented-example.mjs`
)

const nowhere = `127.0.0.1:${await freePort()}`
const { signal } = new AbortController()
const keyspace = { contactPoints: [nowhere], localDataCenter: 'here', keyspace: 'shop' }
const FIRST_USES = {
  avsc: () => avro('string'),
  pg: () => postgresStore({ url: `postgres://${nowhere}/shop`, table: 'users' }).load('key', signal),
  'cassandra-driver': () => cassandraStore({ ...keyspace, table: 'users' }).load('key', signal),
  '@platformatic/kafka': () => kafka({ brokers: [nowhere], topic: 'changes' }).open({}),
}

for (const [name, use] of Object.entries(FIRST_USES))
  test(`an old ${name} is refused with the command that updates it`, () =>
    assert.rejects(async () => use(), {
      code: 'CONFIGURATION',
      message: new RegExp(`npm install ${name}@latest`),
    }))

test('with jose 4, a node accepts a valid token and refuses an expired one', async (t) => {
  const secret = 'the-secret-of-a-test'.padEnd(40, '0')
  const node = await startNode(undefined, { auth: { secret: `a-${secret}`, jwt: { secret } } })
  t.after(node.close)
  const writeWithToken = async (seconds) => {
    const token = await new SignJWT({ sub: 'shop', roles: ['admin'] })
      .setProtectedHeader({ alg: 'HS256' })
      .setExpirationTime(Math.round(Date.now() / 1000) + seconds)
      .sign(Buffer.from(secret))
    const cache = await connect({ nodes: [node.address], auth: { token }, ...PATIENT })
    await cache.set('key', 1).finally(() => cache.close())
  }
  await writeWithToken(600)
  await assert.rejects(writeWithToken(-600), { code: 'UNAUTHENTICATED', message: /expired/ })
})
