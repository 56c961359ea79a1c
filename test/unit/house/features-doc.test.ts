/** docs/internals/features.md names a test for each feature, the tests exist, and `npm test` runs one of them. */

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { FULL_ONLY_FILES } from '../../support/test-size.ts'

const ROOT = join(import.meta.dirname, '../../..')

function isQuick(file: string, name: string | undefined): boolean {
  if (/^(packages|services)\//.test(file) || FULL_ONLY_FILES.includes(file)) return false
  if (name === undefined) return true
  const [before = ''] = readFileSync(join(ROOT, 'test', file), 'utf8').split(name)
  return [...before.matchAll(/^ *it(\.runIf\(isFull\))?[.(]/gm)].at(-1)?.[1] === undefined
}

it('the files that only the full size runs exist', () => {
  expect(FULL_ONLY_FILES.filter((file) => !existsSync(join(ROOT, 'test', file)))).toEqual([])
})

it('each available feature names tests that exist, and one of them has a quick size', () => {
  const document = readFileSync(join(ROOT, 'docs/internals/features.md'), 'utf8')
  const [available = '', missing] = document.split(/^## Not available yet$/m)
  expect(missing).toBeDefined()
  const rows = available.split('\n').filter((line) => line.startsWith('| ') && !line.startsWith('| feature '))
  expect(rows.length).toBeGreaterThan(40)
  for (const row of rows) {
    const tests = [
      ...(row.split(' | ').at(-1) ?? '').matchAll(/`([\w/.-]+\.test\.ts|packages\/[\w-]+)`(?: › ([^;|]+))?/g),
    ]
    expect(
      tests.some(([, file = '', name]) => isQuick(file, name?.trim())),
      row,
    ).toBe(true)
    for (const [, file = '', name] of tests) {
      const path = join(ROOT, 'test', file)
      expect(existsSync(path), file).toBe(true)
      if (name !== undefined) expect(readFileSync(path, 'utf8'), file).toContain(name.trim())
    }
  }
})
