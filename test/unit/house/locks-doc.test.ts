/** The code in docs/locks.md, run as it is written. */

import { readFileSync } from 'node:fs'
import { ModuleKind, ScriptTarget, transpileModule } from 'typescript'
import { beforeAll, expect, it, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'

const DOCUMENT = new URL('../../../docs/locks.md', import.meta.url)

let cache: Cache
// Loads the engine, which takes longer than a test on a busy machine.
beforeAll(async () => {
  cache = await connect({ embedded: true })
})

it('the examples of docs/locks.md do what the page says', async () => {
  const blocks = [...readFileSync(DOCUMENT, 'utf8').matchAll(/^```ts\n([\s\S]*?)^```/gm)].map(
    ([, code]) => code,
  )
  expect(blocks).toHaveLength(3)
  const code = blocks.join('\n').replace(/^import .*$/m, '')
  // Older runtimes have no `await using`.
  const { outputText } = transpileModule(code, {
    compilerOptions: { module: ModuleKind.ESNext, target: ScriptTarget.ES2022 },
  })
  const isFree = async (key: string): Promise<boolean> => {
    const lock = await cache.tryLock(key)
    await lock?.release()
    return lock !== undefined
  }
  const buildReport = vi.fn(async () => !(await isFree('report:today')))
  const importFile = vi.fn(async () => {
    expect(await isFree('import')).toBe(false)
  })
  const run = new Function(
    ...['connect', 'buildReport', 'files', 'importFile'],
    `return (async () => { ${outputText}; return { report, lock, account } })()`,
  )
  const { report, lock, account } = await run(async () => cache, buildReport, ['a', 'b'], importFile)
  expect(report).toBe(true)
  expect(importFile.mock.calls).toEqual([['a'], ['b']])
  expect(await Promise.all(['report:today', 'import', 'cleanup', 'account:7'].map(isFree))).toEqual(
    Array(4).fill(true),
  )
  expect(typeof lock.fencingToken).toBe('bigint')

  // An old holder is shut out by the first read of the next one.
  const old = await cache.lock('account:7')
  const cents = account.read(old.fencingToken)
  await old.release()
  const later = await cache.lock('account:7')
  expect(account.read(later.fencingToken)).toBe(cents)
  expect(() => account.write(old.fencingToken, cents + 1)).toThrow('another process has the lock')
  account.write(later.fencingToken, cents + 1)
  expect(account.read(later.fencingToken)).toBe(101)
  await cache.close()
})
