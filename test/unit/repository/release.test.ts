import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { releaseProblems } from '../../../scripts/check/release.ts'

const read = (path: string): string => readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8')

it.each([
  ['src/wire/frames.ts', 'PROTOCOL_VERSION_MAX: number = ', 'raise the version'],
  ['src/wire/feature-levels.ts', ', max: ', 'raise the version'],
  ['src/snapshot/manifest.ts', 'const FORMAT = ', 'raise the version'],
  ['src/backup/backup-manifest.ts', 'const FORMAT = ', 'raise the version'],
  ['package.json', '"version": "', 'to RELEASES'],
  ['src/wire/release.ts', "RELEASE_VERSION: string = '", 'must contain'],
  ['deploy/helm/Chart.yaml', 'appVersion: ', 'must contain'],
])('the release check fails if a version number changes in %s and nowhere else', (file, before, advice) => {
  const changed = (path: string): string => (path === file ? read(path).replace(before, '$&9') : read(path))
  expect(releaseProblems(changed)).toEqual([expect.stringContaining(advice)])
})
