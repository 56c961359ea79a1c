/**
 * Chooses the test suites that fit the time budget when `.ci/run` is called without suite names. The choice depends
 * only on the git history and each suite's declared minutes, never on a clock, so the same commit always runs the same
 * tests.
 */

import { spawnSync } from 'node:child_process'
import { suitesOf } from './membership.ts'
import type { Suite } from './suites.ts'

/**
 * A test suite gets priority if its files changed within this many recent commits. A merge counts as one commit, with
 * all its changes.
 */
const COMMITS_MAX = 10

export interface History {
  /** The paths that the last COMMITS_MAX commits changed. */
  readonly changedPaths: readonly string[]
  /** The total number of commits, which is used to rotate the order of the suites. */
  readonly commitCount: number
}

/** Reads the recently changed paths and the commit count from git. Outside a repository, the history is empty. */
export function readHistory(root: string): History {
  const git = (...args: string[]): string =>
    spawnSync('git', args, { cwd: root, encoding: 'utf8', maxBuffer: 1 << 26 }).stdout ?? ''
  const log = git(
    'log',
    `-${COMMITS_MAX}`,
    '--first-parent',
    '-m',
    '--no-renames',
    '--name-only',
    '--format=',
  )
  return {
    changedPaths: log.split('\n').filter((path) => path !== ''),
    commitCount: Number(git('rev-list', '--count', 'HEAD')),
  }
}

/** Whether the last commits have changed the code or the tests of the suite. */
export function isTouched(suite: Suite, suites: readonly Suite[], { changedPaths }: History): boolean {
  const cases = (suite.packages ?? []).map((entry) => `test/packages/${entry.split(':')[0]}/`)
  const starts = [...(suite.covers ?? []), ...cases]
  return changedPaths.some(
    (path) => starts.some((start) => path.startsWith(start)) || suitesOf(path, suites).includes(suite),
  )
}

/**
 * Returns the suites that fit into `minutes`. Suites whose code has changed recently are considered first, and then the
 * other suites. The order within both groups rotates with each commit, so that the suites take turns.
 */
export function chooseSuites(
  core: Suite,
  suites: readonly Suite[],
  history: History,
  minutes: number,
): Suite[] {
  const candidates = suites.filter(({ byName }) => !byName)
  const touched = candidates.filter((suite) => isTouched(suite, [core, ...suites], history))
  const others = candidates.filter((suite) => !touched.includes(suite))
  const inTurn = (some: readonly Suite[]): Suite[] => {
    const turn = history.commitCount % some.length
    return [...some.slice(turn), ...some.slice(0, turn)]
  }
  const chosen = [core]
  let minutesLeft = minutes - core.minutes
  for (const suite of [...inTurn(touched), ...inTurn(others)]) {
    if (suite.minutes > minutesLeft) continue
    chosen.push(suite)
    minutesLeft -= suite.minutes
  }
  return chosen
}
