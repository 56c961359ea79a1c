/** Code from the `dist` folder of a checkout: the build that is measured or tested, which may be of another release. */

import { existsSync } from 'node:fs'
import { pathToFileURL } from 'node:url'
import type { connect } from '../../src/client/connect.ts'
import type { CacheError } from '../../src/kernel/errors.ts'

/** `dist` does not exist when types are checked, so the caller names the exports that it uses. */
export async function fromDist<T>(build: string, module: string): Promise<T> {
  return (await import(pathToFileURL(`${build}/dist/${module}`).href)) as T
}

/** The `connect` that applications get from a build. That is in dist/lib, except in the first release. */
export async function connectOf(build: string): Promise<typeof connect> {
  const module = existsSync(`${build}/dist/lib/index.js`) ? 'lib/index.js' : 'index.js'
  return (await fromDist<{ connect: typeof connect }>(build, module)).connect
}

/** The code of an error. `instanceof` would fail, because `dist` has a CacheError class of its own. */
export function codeOf(error: unknown): string {
  const { code } = error as Partial<CacheError>
  return typeof code === 'string' ? code : String(error)
}
