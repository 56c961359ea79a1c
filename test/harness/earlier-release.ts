/**
 * Builds the previous release of this repository, for tests of rolling upgrades. The release is extracted from git and
 * built once, into a folder that git ignores. test/support/processes/build-releases.ts builds it in advance, so that
 * the build does not compete with a test for CPU time.
 */

import { spawnSync } from 'node:child_process'
import {
  existsSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
} from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

/** The commit of version 1.5.0, the only earlier release that runs beside this one. */
export const PREVIOUS_RELEASE = '9ac86d2'

interface LockedPackage {
  readonly version?: string
  readonly dev?: boolean
}

const ROOT = fileURLToPath(new URL('../..', import.meta.url))
const BUILDS = join(ROOT, '.ringcache', 'releases')
const COMPILER = join(ROOT, 'node_modules', 'typescript', 'bin', 'tsc')
/**
 * Compiler flags that skip type checks and declarations. A release was type-checked when it was committed, and no test
 * reads its declarations.
 */
const ONLY_JAVASCRIPT = ['--noCheck', '--declaration', 'false', '--isolatedDeclarations', 'false']
const ONLY_TO_RUN = ['--omit=dev', '--ignore-scripts', '--prefer-offline', '--no-audit', '--no-fund']

/** Returns whether the local git history contains the commit. A shallow clone or a source archive does not. */
export function hasCommit(commit: string): boolean {
  return spawnSync('git', ['cat-file', '-e', `${commit}^{commit}`], { cwd: ROOT }).status === 0
}

function isBuilt(commit: string): boolean {
  return existsSync(join(BUILDS, commit))
}

/**
 * Builds a release or any other commit, unless it is built. Several processes may build at once: each uses its own temporary
 * folder, and the first finished build becomes the release.
 * @returns the folder of the checkout, with its `dist`.
 */
export function buildRelease(commit: string): string {
  const folder = join(BUILDS, commit)
  if (isBuilt(commit)) return folder
  mkdirSync(BUILDS, { recursive: true })
  const draft = mkdtempSync(`${folder}.`)
  try {
    buildIn(draft, commit)
    renameSync(draft, folder)
  } catch (error) {
    if (!isBuilt(commit)) throw error
  } finally {
    rmSync(draft, { recursive: true, force: true })
  }
  return folder
}

/**
 * Builds only the ECMAScript modules of a release. Development dependencies are resolved from this checkout, which is
 * an ancestor of `folder`.
 */
function buildIn(folder: string, commit: string): void {
  const archive = join(folder, 'files.tar')
  run('git', ['archive', '--format=tar', '-o', archive, commit], ROOT)
  run('tar', ['-xf', 'files.tar'], folder)
  rmSync(archive)
  if (hasPackagesOf(folder)) symlinkSync(join(ROOT, 'node_modules'), join(folder, 'node_modules'), 'junction')
  else run('npm', ['ci', '--prefix', folder, ...ONLY_TO_RUN], folder)
  run(process.execPath, [COMPILER, '-p', 'tsconfig.build.json', ...ONLY_JAVASCRIPT], folder)
  for (const bundler of globSync('scripts/build-lib.{ts,mjs}', { cwd: folder }))
    run(process.execPath, [bundler], folder)
}

/** Returns whether this checkout has every runtime dependency of the release, in exactly the release's version. */
function hasPackagesOf(release: string): boolean {
  const own = packagesOf(ROOT)
  return Object.entries(packagesOf(release)).every(
    ([path, { version, dev }]) => path === '' || dev === true || own[path]?.version === version,
  )
}

function packagesOf(folder: string): Record<string, LockedPackage> {
  return JSON.parse(readFileSync(join(folder, 'package-lock.json'), 'utf8')).packages
}

function run(command: string, args: readonly string[], cwd: string): void {
  const { status, error, stdout, stderr } = spawnSync(command, args, { cwd, encoding: 'utf8' })
  // Include stdout in the error, because the compiler writes its errors there.
  if (status !== 0)
    throw new Error(`${command} ${args.join(' ')} failed: ${error?.message ?? stdout + stderr}`)
}
