/** The first programs of README.md and of the guide run, with the package as it is built. */

import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { PATIENT, WAIT_MS_MAX } from '../support/patience.ts'

const ROOT = join(import.meta.dirname, '../..')
const GETTING_STARTED = 'docs/guide/getting-started.md'

/** The blocks of a document in this language. */
function blocks(document: string, language: string): string[] {
  const text = readFileSync(join(ROOT, document), 'utf8')
  return [...text.matchAll(new RegExp(`^\`\`\`${language}\n([\\s\\S]*?)^\`\`\``, 'gm'))].map(
    ([, code = '']) => code,
  )
}

/** Runs a module in the project's folder, where the package finds itself by its name. */
async function run(written: string, type = 'module'): Promise<string> {
  // A machine may stall for longer than the default timeout.
  const code = written.replace('connect({ ', `connect({ timeout: ${PATIENT.timeout}, `)
  const { stdout } = await promisify(execFile)(process.execPath, [`--input-type=${type}`, '--eval', code], {
    cwd: ROOT,
    timeout: WAIT_MS_MAX,
  })
  return stdout.trimEnd()
}

it('the example in README.md prints what stands beside it', async () => {
  const [code = ''] = blocks('README.md', 'ts')
  const expected = [...code.matchAll(/console\.log\(.*\) \/\/ (.*)$/gm)].map(([, printed]) => printed)
  expect(expected.length).toBeGreaterThan(3)
  expect((await run(code)).split('\n')).toEqual(expected)
})

it('the first program of the guide queries twice', async () => {
  const [code = ''] = blocks(GETTING_STARTED, 'js')
  expect(await run(code)).toBe('querying the database\nquerying the database')
})

it('CommonJS can require it', async () => {
  const [, code = ''] = blocks(GETTING_STARTED, 'js')
  const use =
    "connect({ embedded: true }).then(async (c) => { console.log(await c.has('k')); await c.close() })"
  expect(await run(`${code}\n${use}`, 'commonjs')).toBe('false')
})
