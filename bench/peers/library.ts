/**
 * Loads the Redis and memcached client libraries. These libraries are listed in a separate package
 * (bench/peers/package.json), so that neither ringcache nor its development tools depend on them. The libraries are
 * installed on first use and loaded by name at run time, so each adapter declares its own types for the few members
 * that it uses.
 */

import { execFile } from 'node:child_process'
import { copyFileSync, existsSync, mkdirSync, readFileSync, renameSync, rmSync } from 'node:fs'
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'

const folder = fileURLToPath(new URL('.', import.meta.url))
const load: (name: string) => unknown = createRequire(new URL('./package.json', import.meta.url))

export const INSTALL_COMMAND = 'npm ci --prefix bench/peers'

export function libraryVersion(name: string): string | undefined {
  const manifest = `${folder}node_modules/${name}/package.json`
  if (!existsSync(manifest)) return undefined
  return (JSON.parse(readFileSync(manifest, 'utf8')) as { version: string }).version
}

/**
 * Loads a client library and returns its exports. The caller declares their type, because the library's own types may
 * not be installed when this file is type-checked.
 */
export function loadLibrary<T>(name: string): T {
  return load(name) as T
}

/**
 * Installs the client libraries with `npm ci`. They appear all at once, because another process may be importing one.
 * @returns undefined on success, or a one-line reason for the failure
 */
export async function installLibraries(): Promise<string | undefined> {
  const staging = `${folder}.install-${process.pid}`
  try {
    mkdirSync(staging, { recursive: true })
    for (const name of ['package.json', 'package-lock.json'])
      copyFileSync(folder + name, `${staging}/${name}`)
    await promisify(execFile)('npm', ['ci', '--prefix', staging, '--no-audit', '--no-fund'], {
      timeout: 180_000,
    })
    rmSync(`${folder}node_modules`, { recursive: true, force: true })
    renameSync(`${staging}/node_modules`, `${folder}node_modules`)
    return undefined
  } catch (error) {
    const text = error instanceof Error ? error.message : String(error)
    return text.split('\n').find((line) => line.includes('npm error')) ?? text.split('\n')[0] ?? text
  } finally {
    rmSync(staging, { recursive: true, force: true })
  }
}
