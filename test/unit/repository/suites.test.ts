/** Tests how `.ci/run` assigns tests to suites, chooses suites, and counts their results. */

import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { chooseSuites, readHistory } from '../../../scripts/ci/choice.ts'
import { membershipProblems, suitesOf } from '../../../scripts/ci/membership.ts'
import { Report } from '../../../scripts/ci/report.ts'
import { CORE, RUN_MINUTES_MAX, SUITES, type Suite } from '../../../scripts/ci/suites.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const core: Suite = { name: 'core', minutes: 10, files: ['test/unit/a/'], packages: ['app:tarball'] }
const suites: Suite[] = [
  { name: 'unit', minutes: 5, files: ['test/unit/'], covers: ['src/engine/'] },
  { name: 'installs', minutes: 5, packages: ['app:git'], covers: ['package.json'] },
  { name: 'short', minutes: 2, files: ['test/integration/kill'] },
  { name: 'rare', minutes: 1, files: ['test/services/'], covers: ['src/'], byName: true },
]
const namesOf = (some: readonly Suite[]) => some.map(({ name }) => name)

describe('the table of suites', () => {
  const files = ['unit/a/x', 'unit/b/x', 'integration/kill', 'services/x'].map((f) => `test/${f}.test.ts`)
  const packages = ['app:tarball', 'app:git']
  const problems = (tests: object, ...more: Suite[]) =>
    membershipProblems({ files, packages, ...tests }, [core, ...suites, ...more]).join('\n')

  it('assigns a file to the suite with the longest matching path prefix', () => {
    expect(namesOf(suitesOf('test/unit/a/x.test.ts', [...suites, core]))).toEqual(['core'])
    expect(problems({})).toBe('')
  })

  it('validation fails if a test belongs to no suite', () => {
    expect(problems({ files: [...files, 'test/integration/new.test.ts'] })).toMatch(/new.* to no suite/)
    expect(problems({ packages: [...packages, 'app:folder'] })).toMatch(/app:folder belongs to no suite/)
    expect(problems({ files: [...files, 'test/chaos/x.test.ts'] })).toMatch(/would never run/)
    expect(problems({ files: [...files, 'test/unit/x.test.js'] })).toMatch(/would never run/)
  })

  it('validation fails if a test is in two suites, or if a suite entry matches no test', () => {
    expect(problems({}, { name: 'again', minutes: 1, files: ['test/unit/'] })).toMatch(/unit and again/)
    expect(problems({ packages: ['app:tarball'] })).toMatch(/installs names app:git, which matches no test/)
  })

  it('each suite fits into the CI time limit together with the core suite', () => {
    const reached = new Set(
      SUITES.flatMap((_, commitCount) =>
        chooseSuites(CORE, SUITES, { changedPaths: [], commitCount }, RUN_MINUTES_MAX),
      ),
    )
    expect(namesOf(SUITES.filter((suite) => !suite.byName && !reached.has(suite)))).toEqual([])
  })
})

describe('a CI run that is given no suite names', () => {
  const chosen = (changedPaths: string[], commitCount = 0, minutes = 15) =>
    namesOf(chooseSuites(core, suites, { changedPaths, commitCount }, minutes))

  it('rotates through the suites by commit count, and adds suites while time is left', () => {
    expect([0, 1, 2, 3].map((count) => chosen([], count)[1])).toEqual(['unit', 'installs', 'short', 'unit'])
    expect(chosen([], 0, 17)).toEqual(['core', 'unit', 'short'])
    expect(chosen([], 0, 100)).toEqual(['core', 'unit', 'installs', 'short'])
  })

  it('prefers the suites whose code or tests have changed, and rotates among them', () => {
    const both = ['README.md', 'package.json', 'src/engine/engine.ts']
    expect([2, 3].map((count) => chosen(both, count)[1])).toEqual(['unit', 'installs'])
    expect(chosen(['test/integration/kill.test.ts'])).toEqual(['core', 'short'])
    expect(chosen(['test/packages/app/main.js'])).toEqual(['core', 'installs'])
    expect(chosen(['test/unit/a/x.test.ts'], 1)).toEqual(['core', 'installs'])
  })

  it('considers all files that a merge commit has changed', () => {
    const folder = folderForTest()
    const author = ['-c', 'user.name=test', '-c', 'user.email=test@localhost', '-c', 'commit.gpgsign=false']
    const git = (...args: string[]) => execFileSync('git', [...author, ...args], { cwd: folder })
    const commit = (file: string) => {
      writeFileSync(join(folder, file), '')
      git('add', file)
      git('commit', '--no-verify', '-m', file)
    }
    git('init', '-q')
    commit('a')
    git('checkout', '-q', '-b', 'side')
    commit('b')
    commit('c')
    git('checkout', '-q', '-')
    git('merge', '--no-ff', '--no-edit', 'side')
    expect(readHistory(folder)).toEqual({ changedPaths: ['b', 'c', 'a'], commitCount: 4 })
  })
})

describe('the CI report', () => {
  const resultsOf = (status: string, ...tests: string[]) => ({
    testResults: [
      {
        name: join('/checkout', 'x.test.ts'),
        message: 'no cluster',
        status,
        startTime: 0,
        endTime: 1,
        assertionResults: tests.map((status, i) => ({ status, fullName: `test ${i}`, failureMessages: [] })),
      },
    ],
  })
  const summaryOf = (...args: Parameters<Report['addTests']>) => {
    const report = new Report('/checkout', [{ file: 'x.test.ts', test: 'test 2', reason: 'as root' }])
    report.addTests(...args)
    return report.summary()
  }

  it('counts a skipped test as failed in a full run, unless the skip is listed with a reason', () => {
    const results = resultsOf('passed', 'passed', 'skipped', 'skipped')
    expect(summaryOf('tests', true, results, 'full')).toBe('1 passed, 1 failed')
    expect(summaryOf('tests', true, results, 'quick')).toBe('1 passed, 0 failed')
  })

  it('counts a failure if the test run failed although no individual test did', () => {
    expect(summaryOf('tests', false, resultsOf('failed', 'skipped'), 'full')).toBe('0 passed, 1 failed')
    expect(summaryOf('tests', false, resultsOf('passed', 'passed'), 'full')).toBe('1 passed, 1 failed')
    expect(summaryOf('tests', true, undefined, 'full')).toBe('0 passed, 1 failed')
  })

  it('counts each package installation test, and shows the cause of a failure', () => {
    const report = new Report('/checkout', [])
    report.addPackages(
      'packages',
      false,
      'ok     a from git\nFAILED b from git\n    noise\n    ✖ cause\nok     c\n',
    )
    expect(report.summary()).toBe('2 passed, 1 failed')
    expect(report.details().at(-1)).toBe('FAIL FAILED b from git\n    ✖ cause')
  })
})
