/**
 * Locates the checkouts whose `dist` is measured: this checkout, and optionally a second checkout given by `--build`.
 */

export { THIS_BUILD } from '../../test/harness/launch.ts'

/**
 * The environment variable that holds the folder given by `--build`, so that the measuring child processes inherit it.
 */
export const BUILD_VARIABLE = 'RINGCACHE_BENCH_BUILD'

/**
 * Returns the folder given by `--build`.
 * @throws Error if that option was not given
 */
export function otherBuild(): string {
  const folder = process.env[BUILD_VARIABLE]
  if (folder === undefined) throw new Error('no other build: name its folder with --build')
  return folder
}
