/**
 * Checks the licences of all packages in package-lock.json against allowlists. Production dependencies need a licence
 * that requires no more than a notice. Development dependencies have a longer allowlist.
 */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'

interface LockEntry {
  readonly version?: string
  readonly license?: string
  readonly dev?: boolean
  readonly link?: boolean
  readonly optionalDependencies?: Readonly<Record<string, string>>
}

/** The licences allowed for production dependencies, as SPDX identifiers (https://spdx.org/licenses/). */
const PRODUCTION: readonly string[] = [
  'Apache-2.0',
  'MIT',
  'ISC',
  '0BSD',
  'BSD-2-Clause',
  'BSD-3-Clause',
  'BlueOak-1.0.0',
]
const DEVELOPMENT: readonly string[] = [...PRODUCTION, 'MPL-2.0']

/** Returns the problems of package-lock.json in `root`, one line each. */
export function licenceProblems(root: string): string[] {
  const { packages } = JSON.parse(readFileSync(join(root, 'package-lock.json'), 'utf8')) as {
    packages: Readonly<Record<string, LockEntry>>
  }
  return Object.entries(packages).flatMap(([path, entry]) => {
    if (path === '' || entry.link === true) return []
    const name = nameOf(path)
    const licence = entry.license ?? licenceOfParent(packages, name)
    const [use, allowed] =
      entry.dev === true ? (['development', DEVELOPMENT] as const) : (['production', PRODUCTION] as const)
    if (licence !== undefined && isAllowed(licence, allowed)) return []
    const found = licence === undefined ? 'names no licence' : `has the licence ${licence}`
    return [
      `${name}@${entry.version} (${use}) ${found}; allowed for ${use}: ${allowed.join(', ')} (scripts/check/licences.ts)`,
    ]
  })
}

function nameOf(path: string): string {
  return path.slice(path.lastIndexOf('node_modules/') + 'node_modules/'.length)
}

/**
 * Returns the licence of the package that lists `name` as an optional dependency. This is a fallback for
 * platform-specific binary packages, which share their parent's licence. Their own licence is missing from the lockfile
 * if the registry did not serve the package.
 */
function licenceOfParent(packages: Readonly<Record<string, LockEntry>>, name: string): string | undefined {
  return Object.values(packages).find((entry) => entry.optionalDependencies?.[name] !== undefined)?.license
}

/**
 * Returns whether a licence expression is allowed.
 * @param licence an SPDX expression. If it mixes AND and OR, every licence in it must be allowed.
 */
function isAllowed(licence: string, allowed: readonly string[]): boolean {
  const parts = licence.replace(/[()]/g, '').split(/ (?:AND|OR) /)
  const isChoice = licence.includes(' OR ') && !licence.includes(' AND ')
  return isChoice ? parts.some((one) => allowed.includes(one)) : parts.every((one) => allowed.includes(one))
}
