/**
 * The fallback shell of a route that awaits its `params` outside of Suspense is empty. Only `next build` may render such a
 * shell: at run time Next.js fails the request instead. So these shells come from the files of the build, and never expire.
 *
 * What the build had cached for them is left out, since no invalidation would reach it.
 */

import type { IncrementalValue } from './incremental-cache.ts'
import type { HandlerContext } from './ports.ts'

/** What is used of a `.meta` file. */
interface Meta {
  readonly status?: number
  readonly headers?: Readonly<Record<string, unknown>>
  /** `LENGTH:`, a state of that length, and the cached data. */
  readonly postponed?: string
}

/** The path of a route with parameters, which ends the key. */
const SHELL_PATH = /^(?:\/route-cache\/.*?\/\$)?(\/.*\[.*)$/

/** @returns undefined unless the build has an empty shell for the key */
export async function emptyShellOf(
  { fs, serverDistDir }: HandlerContext,
  key: string,
): Promise<IncrementalValue | undefined> {
  const path = SHELL_PATH.exec(key)?.[1]
  if (fs === undefined || path === undefined || path.split(/[/\\]/).includes('..')) return undefined
  try {
    const file = `${serverDistDir}/app${path}`
    if ((await fs.readFile(`${file}.html`, 'utf8')) !== '') return undefined
    const { status, headers, postponed }: Meta = JSON.parse(await fs.readFile(`${file}.meta`, 'utf8'))
    if (postponed === undefined) return undefined
    const stateEnd = postponed.indexOf(':') + 1 + Number.parseInt(postponed, 10)
    const shell = {
      kind: 'APP_PAGE',
      html: '',
      status,
      headers,
      postponed: `${postponed.slice(0, stateEnd)}null`,
    }
    return shell
  } catch {
    // A page that has a bracket in its address.
    return undefined
  }
}
