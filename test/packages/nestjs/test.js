import 'reflect-metadata'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CACHE_MANAGER } from '@nestjs/cache-manager'
import { NestFactory } from '@nestjs/core'

const { runExample } = await import(`${process.env.RINGCACHE_CHECKOUT}/test/packages/documented-example.mjs`)

test('the documented example runs in a NestJS application', async () => {
  const { example, close } = await runExample('NestJS', { exports: ['AppModule', 'Users'] })
  const application = await NestFactory.createApplicationContext(example.AppModule, { logger: ['error'] })
  assert.deepEqual(await application.get(example.Users).find('1'), { id: '1', name: 'Ada' })
  const cache = application.get(CACHE_MANAGER, { strict: false })
  assert.deepEqual(await cache.stores[0].get('user:1'), { id: '1', name: 'Ada' })
  await application.close()
  await close()
})
