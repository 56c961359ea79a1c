/** The code in docs/coherence.md, run as it is written. */

import { readFileSync } from 'node:fs'
import { ModuleKind, transpileModule } from 'typescript'
import { beforeAll, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import { CONNECT_OPTIONS } from '../../../src/client/options/client-options.ts'
import { parseClusterConfig } from '../../../src/config/load.ts'

const DOCUMENT = readFileSync(new URL('../../../docs/coherence.md', import.meta.url), 'utf8')

let cache: Cache
// Loads the engine, which takes longer than a test on a busy machine.
beforeAll(async () => {
  cache = await connect({ embedded: true, nearCache: true })
})

function blocks(language: string): string[] {
  return [...DOCUMENT.matchAll(new RegExp(`^\`\`\`${language}\n([\\s\\S]*?)^\`\`\``, 'gm'))].map(
    ([, code]) => code as string,
  )
}

it('the examples of docs/coherence.md do what the page says', async () => {
  const code = blocks('ts')
    .join('\n')
    .replace(/^import .*$/m, '')
  const body = transpileModule(code, {
    compilerOptions: { module: ModuleKind.ESNext, target: 99 },
  }).outputText
  await cache.set('user:1', { name: 'Ada' })
  const connectWith = async (options: object): Promise<Cache> => {
    for (const name of Object.keys(options)) expect(CONNECT_OPTIONS).toContain(name)
    return cache
  }
  const run = new Function('connect', `return (async () => { ${body}; return { user, stop } })()`)
  const { user, stop } = await run(connectWith)
  expect(user).toEqual({ name: 'Ada' })
  stop()
  await cache.close()
})

it('the region of docs/coherence.md is coherent', () => {
  const nodes = "nodes: [{ id: a, address: '127.0.0.1:7401' }]\n"
  const { regions } = parseClusterConfig(nodes + blocks('yaml').join(''), 'cluster.yaml')
  expect(regions).toContainEqual(expect.objectContaining({ name: 'accounts', coherent: true }))
})
