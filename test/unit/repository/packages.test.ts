/** Tests that the licence and vulnerability checks for dependencies detect each kind of problem. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, expect, it } from 'vitest'
import { licenceProblems } from '../../../scripts/check/licences.ts'
import { readAnswer } from '../../../scripts/check/vulnerabilities.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

let folder: string
beforeEach(() => {
  folder = folderForTest()
})

/** Writes a lockfile with the given packages, and returns the licence problems that the check reports. */
function refused(packages: Readonly<Record<string, object>>): string[] {
  writeFileSync(join(folder, 'package-lock.json'), JSON.stringify({ packages: { '': {}, ...packages } }))
  return licenceProblems(folder).map((problem) => problem.replace(/; allowed.*/, ''))
}

it('the licence check reports a package whose licence is missing or not allowed for its kind of dependency', () => {
  expect(
    refused({
      'node_modules/fine': { version: '1.0.0', license: 'MIT' },
      'node_modules/tool': { version: '1.0.0', license: 'MPL-2.0', dev: true },
      'node_modules/a/node_modules/@b/c': { version: '2.1.0', license: 'MPL-2.0' },
      'node_modules/both': { version: '1.0.0', license: 'GPL-3.0-only', devOptional: true },
      'node_modules/none': { version: '3.0.0', dev: true },
    }),
  ).toEqual([
    '@b/c@2.1.0 (production) has the licence MPL-2.0',
    'both@1.0.0 (production) has the licence GPL-3.0-only',
    'none@3.0.0 (development) names no licence',
  ])
})

it('the licence check accepts "A OR B" if either licence is allowed, and "A AND B" only if both are', () => {
  expect(
    refused({
      'node_modules/choice': { version: '1.0.0', license: '(GPL-3.0-only OR MIT)' },
      'node_modules/sum': { version: '1.0.0', license: 'MIT AND GPL-3.0-only' },
      'node_modules/mixed': { version: '1.0.0', license: '(MIT OR ISC) AND GPL-3.0-only' },
    }),
  ).toEqual([
    'sum@1.0.0 (production) has the licence MIT AND GPL-3.0-only',
    'mixed@1.0.0 (production) has the licence (MIT OR ISC) AND GPL-3.0-only',
  ])
})

it('an optional platform package without a licence inherits the licence of the package that depends on it', () => {
  const optionalDependencies = { '@x/win32': '1.0.0', '@x/darwin': '1.0.0' }
  expect(
    refused({
      'node_modules/x': { version: '1.0.0', license: 'MIT', optionalDependencies },
      'node_modules/@x/win32': { version: '1.0.0', optional: true },
      'node_modules/@x/darwin': { version: '1.0.0', optional: true, license: 'GPL-3.0-only' },
    }),
  ).toEqual(['@x/darwin@1.0.0 (production) has the licence GPL-3.0-only'])
})

it('a known vulnerability fails the audit, but an unavailable registry only causes a notice', () => {
  const advisory = { title: 'Bad thing', url: 'https://example.com/1', range: '<2.0.0' }
  const vulnerabilities = {
    inner: { severity: 'high', via: [advisory] },
    outer: { severity: 'high', via: ['inner'] },
  }
  expect(readAnswer(JSON.stringify({ auditReportVersion: 2, vulnerabilities }))).toEqual({
    problems: [
      'inner has a known vulnerability (high): Bad thing (<2.0.0) https://example.com/1',
      'outer has a known vulnerability (high): through inner',
    ],
  })
  expect(readAnswer(JSON.stringify({ auditReportVersion: 2, vulnerabilities: {} }))).toEqual({ problems: [] })
  for (const output of [JSON.stringify({ message: '405 Method Not Allowed' }), '', '{"error":{}}'])
    expect(readAnswer(output)).toMatchObject({ problems: [], notice: expect.stringMatching(/^not checked/) })
})
