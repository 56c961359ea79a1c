/** The application in docs/outages.md, run as it is written, with a cache that goes away. */

import { readFileSync } from 'node:fs'
import { ModuleKind, transpileModule } from 'typescript'
import { beforeAll, expect, it, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'

interface User {
  readonly name: string
}

interface Application {
  findUser(id: string): Promise<User>
  changeUser(id: string, user: User): Promise<void>
}

const DOCUMENT = new URL('../../../docs/outages.md', import.meta.url)

let cache: Cache
// Loads the engine, which takes longer than a test on a busy machine.
beforeAll(async () => {
  cache = await connect({ embedded: true })
})

it('the application in docs/outages.md goes on without its cache', async () => {
  const [, code = ''] = /^```ts\n([\s\S]*?)^```/m.exec(readFileSync(DOCUMENT, 'utf8')) ?? []
  const body = transpileModule(code.replace(/^import .*$/m, ''), {
    compilerOptions: { module: ModuleKind.ESNext, target: 99 },
  }).outputText
  const warn = vi.fn<(message: string) => void>()
  const database = new Map<string, User>([['1', { name: 'Ada' }]])
  const readUser = vi.fn(async (id: string) => database.get(id))
  const writeUser = async (id: string, user: User): Promise<void> => void database.set(id, user)
  const start = new Function(
    ...['connect', 'readUser', 'writeUser', 'console'],
    `return (async () => { ${body}; return { findUser, changeUser } })()`,
  )
  const app: Application = await start(async () => cache, readUser, writeUser, { warn })

  expect(await app.findUser('1')).toEqual({ name: 'Ada' })
  expect(await app.findUser('1')).toEqual({ name: 'Ada' })
  expect(readUser).toHaveBeenCalledTimes(1)
  await app.changeUser('1', { name: 'Grace' })
  expect(await app.findUser('1')).toEqual({ name: 'Grace' })
  expect(warn).not.toHaveBeenCalled()

  await cache.close()
  await app.changeUser('1', { name: 'Edsger' })
  expect(await app.findUser('1')).toEqual({ name: 'Edsger' })
  expect(warn).toHaveBeenCalledWith(expect.stringContaining('cache: '))
})
