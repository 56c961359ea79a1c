/** The code in docs/messages.md, run as it is written. */

import { readFileSync } from 'node:fs'
import { ModuleKind, transpileModule } from 'typescript'
import { beforeAll, expect, it, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'

const DOCUMENT = new URL('../../../docs/messages.md', import.meta.url)

let cache: Cache
// Loads the engine, which takes longer than a test on a busy machine.
beforeAll(async () => {
  cache = await connect({ embedded: true })
})

it('the examples of docs/messages.md do what the page says', async () => {
  const blocks = [...readFileSync(DOCUMENT, 'utf8').matchAll(/^```ts\n([\s\S]*?)^```/gm)].map(
    ([, code]) => code,
  )
  expect(blocks).toHaveLength(4)
  const code = blocks.join('\n').replace(/^import .*$/m, '')
  const { outputText } = transpileModule(code, { compilerOptions: { module: ModuleKind.ESNext, target: 99 } })
  const log = vi.fn()
  const run = new Function(
    ...['connect', 'console'],
    `return (async () => { ${outputText}; return { prices, updates, news, orders, later } })()`,
  )
  const { prices, updates, news, orders, later } = await run(async () => cache, { log })
  expect(log.mock.calls).toEqual([
    ['orders', { id: 7, total: 25 }],
    ['news:sport', 'kick-off'],
    ['session:1', 'Ada'],
  ])
  expect([orders.closed, news.closed, updates.closed]).toEqual([true, true, false])
  await cache.publish('prices', ['apple', 3])
  await expect.poll(() => [...prices]).toEqual([['apple', 3]])
  await cache.close()
  expect([updates.closed, later.closed]).toEqual([true, true])
})
