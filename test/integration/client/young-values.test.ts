import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'

const READER = new URL('../../../src/client/codecs/plain-reader.ts', import.meta.url).href

/**
 * These flags make V8's pretenuring predictable. V8 decides where to allocate objects only when the young generation is
 * at its full size, and only optimized code follows that decision.
 */
const V8_FLAGS = [
  '--allow-natives-syntax',
  '--expose-gc',
  '--min-semi-space-size=16',
  '--max-semi-space-size=16',
  '--no-concurrent-recompilation',
]

const PROGRAM = `
  import { Packr } from 'msgpackr'
  import { PlainReader } from ${JSON.stringify(READER)}

  const rows = Array.from({ length: 450 }, (_, id) => ({ id, name: 'Ada' }))
  const bytes = new Packr({ useRecords: false }).pack(rows)
  const reader = new PlainReader()
  const read = () => reader.read(bytes, 0, bytes.length)

  gc()
  globalThis.firstResult = read()
  gc({ type: 'minor' })
  for (let i = 0; i < 1000; i++) read()
  gc({ type: 'minor' })
  console.log(%InYoungGeneration(read()[0]) ? 'young' : 'old')
`

it("decoded objects are allocated in V8's young generation, even after a large result has survived a collection", async () => {
  const args = [...V8_FLAGS, '--input-type=module', '--eval', PROGRAM]
  const { stdout } = await promisify(execFile)(process.execPath, args)
  expect(stdout.trim()).toBe('young')
})
