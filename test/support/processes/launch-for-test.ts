import type { StdioOptions } from 'node:child_process'
import { onTestFinished } from 'vitest'
import { type Launched, launch } from '../../harness/launch.ts'

/** Starts `ringcache`, and kills it when the test is over. */
export function launchForTest(
  words: readonly string[],
  stdio: StdioOptions,
  wrapper: readonly string[] = [],
): Launched {
  const launched = launch(words, { stdio, wrapper })
  onTestFinished(async () => void (await launched.end('SIGKILL')))
  return launched
}
