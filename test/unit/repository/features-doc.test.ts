/** Checks that docs/internals names a test for each guarantee, and that these tests exist. */

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { FAST_FILES, FULL_ONLY_FILES, QUICK_FILES, SLOW_FILES } from '../../support/runner/test-size.ts'

const ROOT = join(import.meta.dirname, '../../..')

it('all test files that test-size.ts lists exist', () => {
  expect(
    [...FULL_ONLY_FILES, ...QUICK_FILES, ...FAST_FILES, ...SLOW_FILES].filter(
      (file) => !existsSync(join(ROOT, 'test', file)),
    ),
  ).toEqual([])
})

it('the documentation cites existing tests for each promise', () => {
  const page = readFileSync(join(ROOT, 'docs/internals/testing.md'), 'utf8')
  const [text = ''] = /^## Promises and their tests$.*?^## /ms.exec(page) ?? []
  const rows = text.split('\n').filter((line) => line.startsWith('| ') && !line.startsWith('| promise '))
  expect(rows.length).toBeGreaterThan(15)
  for (const row of rows) {
    const tests = [
      ...(row.split(' | ').at(-1) ?? '').matchAll(/`([\w/.-]+\.ts|packages\/[\w-]+)`(?: › ([^;|]+))?/g),
    ]
    expect(tests, row).not.toEqual([])
    for (const [, file = '', name] of tests) {
      const path = join(ROOT, 'test', file)
      expect(existsSync(path), file).toBe(true)
      if (name !== undefined) expect(readFileSync(path, 'utf8'), file).toContain(name.trim())
    }
  }
})
