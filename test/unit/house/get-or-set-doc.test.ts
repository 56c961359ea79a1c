/** The code in docs/get-or-set.md, run as it is written. */

import { readFileSync } from 'node:fs'
import { ModuleKind, transpileModule } from 'typescript'
import { beforeAll, expect, it, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'

const DOCUMENT = new URL('../../../docs/get-or-set.md', import.meta.url)

let cache: Cache
// Loads the engine, which takes longer than a test on a busy machine.
beforeAll(async () => {
  cache = await connect({ embedded: true })
})

it('the examples of docs/get-or-set.md do what the page says', async () => {
  const blocks = [...readFileSync(DOCUMENT, 'utf8').matchAll(/^```ts\n([\s\S]*?)^```/gm)].map(
    ([, code]) => code,
  )
  expect(blocks).toHaveLength(4)
  const code = blocks.join('\n').replace(/^import .*$/m, '')
  const body = transpileModule(code, {
    compilerOptions: { module: ModuleKind.ESNext, target: 99 },
  }).outputText
  const readUser = vi.fn(async (id: number) => ({ id }))
  const readUsers = vi.fn(async (keys: readonly string[]) => keys.map((key) => ({ key })))
  const fetchPrice = vi.fn(async () => ({
    ok: true,
    status: 200,
    json: async () => ({ price: 5, maxAge: 60, shop: 3 }),
  }))
  const run = new Function(
    ...['connect', 'readUser', 'readUsers', 'fetch'],
    `return (async () => { ${body}; return { user, price, users } })()`,
  )
  expect(await run(async () => cache, readUser, readUsers, fetchPrice)).toEqual({
    user: { id: 1 },
    price: 5,
    users: [{ key: 'user:1' }, { key: 'user:2' }],
  })
  // Found, then deleted, loaded by `readUsers`, and found by `findUser`.
  expect(readUser).toHaveBeenCalledTimes(1)
  expect(readUsers).toHaveBeenCalledExactlyOnceWith(['user:1', 'user:2'])
  expect(await cache.getEntry('price:7')).toMatchObject({ value: 5, tags: ['shop:3'] })
  await cache.close()
})
