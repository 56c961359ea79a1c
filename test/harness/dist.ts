/**
 * Loads code from the `dist` folder of a checkout. That folder holds the build to measure or test, which may belong to
 * another release.
 */

import { existsSync } from 'node:fs'
import { pathToFileURL } from 'node:url'
import type { connect } from '../../src/client/connect.ts'
import type { CacheError } from '../../src/kernel/errors.ts'

/**
 * Imports a module from the `dist` folder of `build`. The caller supplies the type of the exports, because `dist` does
 * not exist when types are checked.
 */
export async function fromDist<T>(build: string, module: string): Promise<T> {
  return (await import(pathToFileURL(`${build}/dist/${module}`).href)) as T
}

/** Loads the public `connect` function of a build. The function is in dist/lib in all releases but the first. */
export async function connectOf(build: string): Promise<typeof connect> {
  const module = existsSync(`${build}/dist/lib/index.js`) ? 'lib/index.js' : 'index.js'
  return (await fromDist<{ connect: typeof connect }>(build, module)).connect
}

/** Returns the `code` of an error. An `instanceof` check would fail, because `dist` has its own CacheError class. */
export function codeOf(error: unknown): string {
  const { code } = error as Partial<CacheError>
  return typeof code === 'string' ? code : String(error)
}
