/** Tests the first program and the links in the README of the installed package. */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { test } from 'node:test'

const PACKAGE = 'node_modules/ringcache'

test('the first program of the README prints what its comments say', () => {
  const [, program] = /```ts\n(import [\s\S]+?)```/.exec(readFileSync(`${PACKAGE}/README.md`, 'utf8'))
  const expected = [...program.matchAll(/^console\.log\(.*\/\/ (.*)$/gm)].map(([, text]) => text)
  writeFileSync('readme.mjs', program)
  const printed = execFileSync(process.execPath, ['readme.mjs'], { encoding: 'utf8' })
  assert.ok(expected.length > 0)
  assert.deepEqual(
    printed
      .replace(/\n {2}/g, ' ')
      .replace(/\n\]/g, ' ]')
      .trimEnd()
      .split('\n'),
    expected,
  )
})

test('all relative links in the README and in its linked pages point to files in the package', () => {
  const pages = new Set(['README.md'])
  const missing = []
  for (const page of pages) {
    for (const [, link] of readFileSync(path.join(PACKAGE, page), 'utf8').matchAll(/\]\(([^)#\s]+)/g)) {
      if (/^[a-z]+:/.test(link)) continue
      const target = path.join(path.dirname(page), link)
      if (!existsSync(path.join(PACKAGE, target))) missing.push(`${page}: ${link}`)
      else if (target.endsWith('.md')) pages.add(target)
    }
  }
  assert.deepEqual(missing, [])
})
