/** Runs the introductory programs of README.md and of the guide against the built package. */

import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { PATIENT, WAIT_MS_MAX } from '../../support/runner/patience.ts'

const ROOT = join(import.meta.dirname, '../../..')
const GETTING_STARTED = 'docs/guide/getting-started.md'

/** Returns the document's fenced code blocks in the given language. */
function blocks(document: string, language: string): string[] {
  const text = readFileSync(join(ROOT, document), 'utf8')
  return [...text.matchAll(new RegExp(`^\`\`\`${language}\n([\\s\\S]*?)^\`\`\``, 'gm'))].map(
    ([, code = '']) => code,
  )
}

/** Runs the code in the project's root folder, where the package can be imported by its own name. */
async function run(written: string, type = 'module'): Promise<string> {
  // Insert a longer timeout, because the test machine may stall for longer than the default timeout.
  const code = written.replace('connect({ ', `connect({ timeout: ${PATIENT.timeout}, `)
  const { stdout } = await promisify(execFile)(process.execPath, [`--input-type=${type}`, '--eval', code], {
    cwd: ROOT,
    timeout: WAIT_MS_MAX,
  })
  return stdout.trimEnd()
}

it('the example in README.md prints the output that its comments show', async () => {
  const [code = ''] = blocks('README.md', 'ts')
  const expected = [...code.matchAll(/console\.log\(.*\) \/\/ (.*)$/gm)].map(([, printed]) => printed)
  expect(expected.length).toBeGreaterThan(3)
  expect((await run(code)).split('\n')).toEqual(expected)
})

it('the first program of the guide queries its database exactly twice', async () => {
  const [code = ''] = blocks(GETTING_STARTED, 'js')
  expect(await run(code)).toBe('querying the database\nquerying the database')
})

it('the package can be loaded with require from CommonJS', async () => {
  const [, code = ''] = blocks(GETTING_STARTED, 'js')
  const use =
    "connect({ embedded: true }).then(async (c) => { console.log(await c.has('k')); await c.close() })"
  expect(await run(`${code}\n${use}`, 'commonjs')).toBe('false')
})
