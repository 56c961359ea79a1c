/**
 * Measures and prints the time from an empty folder to the first cached value: `npm i` of the tarball, followed by the
 * README's first program. The time includes no downloads, because installing this package test has already filled npm's
 * cache.
 */

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'

const { RINGCACHE_TARBALL: tarball } = process.env
const readme = readFileSync('node_modules/ringcache/README.md', 'utf8')
const [, program] = /```ts\n(import [\s\S]+?)```/.exec(readme)
const cwd = mkdtempSync(path.join(tmpdir(), 'ringcache-first-value-'))

try {
  const startedMs = performance.now()
  execFileSync('npm', ['install', '--offline', tarball], { cwd, stdio: ['ignore', 'ignore', 'inherit'] })
  const installedMs = performance.now()
  writeFileSync(path.join(cwd, 'first.mjs'), program)
  const printed = execFileSync(process.execPath, ['first.mjs'], { cwd, encoding: 'utf8' })
  const endedMs = performance.now()
  assert.match(printed, /^\{ name: 'Ada'/)
  const seconds = (ms) => (ms / 1000).toFixed(1)
  console.log(
    `> first value after ${seconds(endedMs - startedMs)} s, of which npm took ${seconds(installedMs - startedMs)} s`,
  )
} finally {
  rmSync(cwd, { recursive: true, force: true })
}
