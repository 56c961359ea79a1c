/**
 * Prepares a checkout to run: installs the dependencies of package-lock.json, and builds dist from src. When there is
 * nothing to do, the script only reads a few JSON files and the modification times in src. The script uses only
 * built-in modules, because it runs before `npm ci`.
 *
 * A lock prevents concurrent runs. A second run waits for the first run and then finds everything done.
 *
 * When run directly, the script prepares the checkout and exits. `--install-only` skips the build. `--package` builds
 * with the packages that npm, pnpm or yarn have already installed. That option is for their lifecycle scripts, which
 * run after an install in the checkout, before packing, and when the package is installed from git.
 */

import { spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import fs from 'node:fs'
import path from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { root } from './manifest.ts'

interface LockedPackages {
  readonly packages?: Record<string, { version?: string; integrity?: string; optional?: boolean }>
}

/** The hashes of the sources of the last build. */
interface Stamp {
  /** Changes when a file is added or removed. */
  readonly files: string
  /** Also changes when a file is modified. */
  readonly digest: string
}

const stampFile = path.join(root, 'dist', '.build.json')
const lockFile = path.join(root, '.ringcache', 'build.lock')
const compiler = path.join(root, 'node_modules', 'typescript', 'bin', 'tsc')
/**
 * The name of an environment variable that prevents endless recursion. This script sets the variable when it runs `npm
 * ci`, because `npm ci` runs this script again.
 */
const PREPARING = 'RINGCACHE_PREPARING'
const LOCK_WAIT_MS_MAX = 10 * 60_000

/** An error for the user, printed without a stack. */
export class PrepareError extends Error {}

/**
 * Installs the dependencies and builds dist, if necessary.
 * @throws PrepareError when npm or the compiler fails, after their output has been printed
 */
export function prepare({
  packages = true,
  build = true,
}: {
  packages?: boolean
  build?: boolean
} = {}): void {
  if (!(packages && installNeeded()) && !(build && buildNeeded())) return
  using _lock = takeLock()
  if (packages && installNeeded()) install()
  if (build && buildNeeded()) compile()
}

/** Builds the package when a package manager runs this file as a lifecycle script (`--package`). */
function preparePackage(): void {
  if (process.env[PREPARING] !== undefined) return
  if (fs.existsSync(compiler)) {
    prepare({ packages: false })
    return
  }
  const { NODE_ENV, npm_config_local_prefix: project, npm_config_omit: omitted = '' } = process.env
  // Detect whether another project ran `npm install FOLDER` on this checkout. npm then only links to the checkout, so
  // this script must install the dependencies.
  const isLinked = project !== undefined && fs.realpathSync(project) !== fs.realpathSync(root)
  if (isLinked || process.env['npm_lifecycle_event'] === 'prepack') prepare()
  else if (NODE_ENV === 'production' || omitted.split(/\s+/).includes('dev'))
    console.error(
      'ringcache is not built, because devDependencies are omitted: `npm run build` installs them and builds.',
    )
  else throw new PrepareError('ringcache cannot be built: its devDependencies are missing.')
}

/**
 * Returns whether a package that this machine needs is missing from node_modules or differs from package-lock.json.
 * A comparison of dates would install again after each `git checkout`, and would miss a copied folder.
 */
function installNeeded(): boolean {
  const wanted = readJson<LockedPackages>(path.join(root, 'package-lock.json'))?.packages
  const installed = readJson<LockedPackages>(path.join(root, 'node_modules', '.package-lock.json'))?.packages
  if (wanted === undefined) return installed === undefined
  if (installed === undefined) return true
  return Object.entries(wanted).some(([where, entry]) => {
    if (where === '') return false
    const found = installed[where]
    // An optional package may be missing, because optional packages are specific to a platform.
    if (found === undefined) return entry.optional !== true
    return found.version !== entry.version || found.integrity !== entry.integrity
  })
}

function install(): void {
  console.error('Installing dependencies (npm ci) …')
  // Use the npm executable that started this script. If `npm_execpath` does not point to npm, look npm up in the PATH.
  const npm = process.env['npm_execpath']
  const useExecpath = npm !== undefined && /npm-cli\.c?js$/.test(npm)
  const command = useExecpath ? process.execPath : 'npm'
  const flags = ['ci', '--include=dev', '--global=false', '--no-audit', '--no-fund', '--loglevel=error']
  const result = spawnSync(command, useExecpath ? [npm, ...flags] : flags, {
    cwd: root,
    env: { ...process.env, [PREPARING]: '1' },
    stdio: ['ignore', 2, 2],
    shell: !useExecpath && process.platform === 'win32',
  })
  if (result.error !== undefined) {
    throw new PrepareError(
      `npm could not be started (${result.error.message}). Install npm, or put it into the PATH.`,
    )
  }
  if (result.status !== 0) {
    throw new PrepareError(
      'npm ci failed; its output is above. Check the connection to the npm registry, then try again. ' +
        'If it says that package.json and package-lock.json disagree, run `npm install`.',
    )
  }
}

function buildNeeded(): boolean {
  return readJson<Stamp>(stampFile)?.digest !== sources().digest
}

function compile(): void {
  console.error('Building (tsc) …')
  const before = readJson<Stamp>(stampFile)
  const { digest, files } = sources()
  // Delete dist if the set of source files has changed, because tsc does not delete the output of a deleted source.
  if (before?.files !== files) fs.rmSync(path.join(root, 'dist'), { recursive: true, force: true })
  for (const step of [
    // Skipping the type check gives the same output in less than half the time. `npm run check` checks the types.
    [compiler, '-p', 'tsconfig.build.json', '--noCheck'],
    [path.join(root, 'scripts', 'build-lib.ts')],
    [path.join(root, 'scripts', 'build-commonjs.ts')],
  ]) {
    const result = spawnSync(process.execPath, step, { cwd: root, stdio: ['ignore', 2, 2] })
    if (result.status !== 0) throw new PrepareError('The build failed; the errors are above.')
  }
  fs.writeFileSync(stampFile, `${JSON.stringify({ digest, files })}\n`)
}

function sources(): Stamp {
  const names = fs.globSync(
    ['{package,tsconfig}*.json', 'scripts/build-*.ts', 'src/**/*.{ts,tsx,css,html,svg}'],
    { cwd: root },
  )
  names.sort()
  const digest = createHash('sha256')
  for (const name of names) {
    const { size, mtimeMs } = fs.statSync(path.join(root, name))
    digest.update(`${name}\0${size}\0${mtimeMs}\0`)
  }
  return { digest: digest.digest('hex'), files: createHash('sha256').update(names.join('\0')).digest('hex') }
}

function readJson<T>(file: string): T | undefined {
  try {
    return JSON.parse(fs.readFileSync(file, 'utf8'))
  } catch {
    // The file is missing, or a killed process has left it half written.
    return undefined
  }
}

/**
 * Waits until no other process prepares this checkout. SQLite is the only way in which Node.js offers the file locks of
 * the operating system, which end with their process.
 */
function takeLock(): Disposable {
  fs.mkdirSync(path.dirname(lockFile), { recursive: true })
  const lock = new DatabaseSync(lockFile, { timeout: LOCK_WAIT_MS_MAX })
  try {
    lock.exec('BEGIN EXCLUSIVE')
  } catch (error) {
    throw new PrepareError(
      `${lockFile} cannot be locked (${error}). End the process that prepares this checkout, and try again.`,
    )
  }
  return lock
}

/** Runs `main`. A PrepareError is printed and ends the process with code 1. */
export async function runScript(main: () => void | Promise<void>): Promise<void> {
  try {
    await main()
  } catch (error) {
    if (!(error instanceof PrepareError)) throw error
    console.error(error.message)
    process.exit(1)
  }
}

if (import.meta.main) {
  await runScript(() =>
    process.argv.includes('--package')
      ? preparePackage()
      : prepare({ build: !process.argv.includes('--install-only') }),
  )
}
