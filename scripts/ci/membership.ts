/** Assigns tests to CI suites, and checks that each test belongs to exactly one suite. */

import { readdirSync, readFileSync } from 'node:fs'
import { join, sep } from 'node:path'
import type { Suite } from './suites.ts'

/**
 * Matches the folders that the projects of vitest.config.ts include. A test file in any other folder would never run.
 */
const RUNNABLE = /^(bench\/)?test\/(unit|cluster|simulation|contract|integration|acceptance|services)\//
const TABLE = 'scripts/ci/suites.ts'

export interface Tests {
  /** The test files, as paths relative to the repository root with forward slashes. */
  readonly files: readonly string[]
  /**
   * The test cases in test/packages, each as `CASE:SOURCE`, where SOURCE is the installation source, such as `tarball`.
   */
  readonly packages: readonly string[]
}

export function findTests(root: string): Tests {
  const paths = ['test', 'bench', 'scripts', 'src']
    .flatMap((top) => readdirSync(join(root, top), { recursive: true }).map((name) => `${top}/${name}`))
    .map((path) => path.replaceAll(sep, '/'))
    .sort()
  return {
    files: paths.filter((path) => /\.test\.[cm]?[jt]sx?$/.test(path) && !path.startsWith('test/packages/')),
    packages: paths.flatMap((path) => {
      const name = /^test\/packages\/([^/]+)\/package\.json$/.exec(path)?.[1]
      if (name === undefined) return []
      const { sources = ['tarball'] } = JSON.parse(readFileSync(join(root, path), 'utf8'))
      return (sources as string[]).map((source) => `${name}:${source}`)
    }),
  }
}

/**
 * Returns the suites to which a test file belongs, namely the suites with the longest matching path prefix. If the
 * suites are defined correctly, the result is exactly one suite.
 */
export function suitesOf(file: string, suites: readonly Suite[]): Suite[] {
  const lengths = suites.map(({ files = [] }) =>
    Math.max(0, ...files.filter((start) => file.startsWith(start)).map((start) => start.length)),
  )
  const longest = Math.max(1, ...lengths)
  return suites.filter((_, index) => lengths[index] === longest)
}

/** Returns a line for each test that is not in exactly one suite, and for each suite entry that matches no test. */
export function membershipProblems(tests: Tests, suites: readonly Suite[]): string[] {
  const isCase = (entry: string, test: string): boolean => test === entry || test.startsWith(`${entry}:`)
  const problemsOf = (test: string, owners: readonly Suite[]): string[] => {
    if (owners.length === 1) return []
    if (owners.length === 0) return [`${test} belongs to no suite: add it to one in ${TABLE}`]
    return [`${test} belongs to ${owners.map(({ name }) => name).join(' and ')}: keep it in one of them`]
  }
  return [
    ...tests.files.flatMap((file) =>
      RUNNABLE.test(file) && file.endsWith('.test.ts')
        ? problemsOf(file, suitesOf(file, suites))
        : [`${file} would never run: name it *.test.ts, in the folder of a project of vitest.config.ts`],
    ),
    ...tests.packages.flatMap((test) =>
      problemsOf(
        `the package case ${test}`,
        suites.filter(({ packages = [] }) => packages.some((entry) => isCase(entry, test))),
      ),
    ),
    ...suites.flatMap(({ name, files = [], packages = [] }) =>
      [
        ...files.filter((start) => !tests.files.some((file) => file.startsWith(start))),
        ...packages.filter((entry) => !tests.packages.some((test) => isCase(entry, test))),
      ].map((entry) => `the suite ${name} names ${entry}, which matches no test: remove it from ${TABLE}`),
    ),
  ]
}
