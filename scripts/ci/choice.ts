/**
 * Which suites a run without names has time for. The choice depends on the history and the declared minutes, never on a clock,
 * so one commit always runs the same tests.
 */

import { spawnSync } from 'node:child_process'
import { suitesOf } from './membership.ts'
import type { Suite } from './suites.ts'

/** How many commits count as the last ones. A merge is one commit, with all that it brings. */
const COMMITS_MAX = 10

export interface History {
  /** The paths that each of the last commits changed, the newest commit first. */
  readonly changes: readonly (readonly string[])[]
  /** The number of all commits. It says whose turn it is. */
  readonly commitCount: number
}

/** Outside a repository, the history is empty. */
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
    '--format=%x00',
  )
  return {
    changes: log
      .split('\0')
      .slice(1)
      .map((paths) => paths.split('\n').filter((path) => path !== '')),
    commitCount: Number(git('rev-list', '--count', 'HEAD')),
  }
}

/** How many commits ago the code or the tests of the suite changed. It is infinite if none of the last commits changed them. */
export function commitsSinceChange(suite: Suite, suites: readonly Suite[], { changes }: History): number {
  const cases = (suite.packages ?? []).map((entry) => `test/packages/${entry.split(':')[0]}/`)
  const starts = [...(suite.covers ?? []), ...cases]
  const touches = (path: string): boolean =>
    starts.some((start) => path.startsWith(start)) || suitesOf(path, suites).includes(suite)
  const index = changes.findIndex((paths) => paths.some(touches))
  return index < 0 ? Number.POSITIVE_INFINITY : index
}

/** The suites that fit into the minutes: those that changed most recently first, and otherwise in turn. */
export function chooseSuites(
  core: Suite,
  suites: readonly Suite[],
  history: History,
  minutes: number,
): Suite[] {
  const candidates = suites.filter(({ byName }) => !byName)
  const turn = history.commitCount % candidates.length
  const age = (suite: Suite): number =>
    Math.min(COMMITS_MAX, commitsSinceChange(suite, [core, ...suites], history))
  const queue = [...candidates.slice(turn), ...candidates.slice(0, turn)].sort((a, b) => age(a) - age(b))
  const chosen = [core]
  let minutesLeft = minutes - core.minutes
  for (const suite of queue) {
    if (suite.minutes > minutesLeft) continue
    chosen.push(suite)
    minutesLeft -= suite.minutes
  }
  return chosen
}
