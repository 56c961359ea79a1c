/**
 * Prepares a checkout to run: checks the Node.js version, installs the dependencies of package-lock.json, and builds
 * dist from src. When there is nothing to do, the script only reads two JSON files and the modification times in src.
 * The script uses only built-in modules, because it runs before `npm ci`.
 *
 * A lock file prevents concurrent runs. A second run waits for the first run and then finds everything done.
 *
 * When run directly, the script prepares the checkout and exits. `--install-only` skips the build. `--package` builds
 * with the packages that npm, pnpm or yarn have already installed. That option is for their lifecycle scripts, which
 * run after an install in the checkout, before packing, and when the package is installed from git.
 */

import './node-version.cjs'
import { spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import fs from 'node:fs'
import path from 'node:path'
import { fileURLToPath } from 'node:url'

/** The folder of package.json. */
export const root = path.resolve(path.dirname(fileURLToPath(import.meta.url)), '..')

const stampFile = path.join(root, 'dist', '.build.json')
const lockFolder = path.join(root, '.ringcache')
const lockFile = path.join(lockFolder, 'prepare.lock')
const compiler = path.join(root, 'node_modules', 'typescript', 'bin', 'tsc')
/**
 * The name of an environment variable that prevents endless recursion. This script sets the variable when it runs `npm
 * ci`, because `npm ci` runs this script again.
 */
const PREPARING = 'RINGCACHE_PREPARING'
const LOCK_WAIT_MS_MAX = 10 * 60_000
const LOCK_POLL_MS = 200

/** An error for the user, printed without a stack. */
export class PrepareError extends Error {}

/**
 * Installs the dependencies and builds dist, if necessary.
 * @param {{ packages?: boolean, build?: boolean, log?: (line: string) => void }} [options] `packages` says whether to
 * update node_modules, and `build` whether to update dist. Both default to true.
 * @throws {PrepareError} when npm or the compiler fails, after their output has been printed
 */
export function prepare({ packages = true, build = true, log = (line) => console.error(line) } = {}) {
  const work = [
    [() => packages && installNeeded(), install],
    [() => build && buildNeeded(), compile],
  ]
  if (!work.some(([isNeeded]) => isNeeded())) return
  withLock(log, () => {
    for (const [isNeeded, step] of work) if (isNeeded()) step(log)
  })
}

/** Builds the package when a package manager runs this file as a lifecycle script (`--package`). */
function preparePackage() {
  if (process.env[PREPARING] !== undefined) return
  if (fs.existsSync(compiler)) return prepare({ packages: false })
  const { NODE_ENV, npm_config_local_prefix: project, npm_config_omit: omitted = '' } = process.env
  // Detect whether another project ran `npm install FOLDER` on this checkout. npm then only links to the checkout, so
  // this script must install the dependencies.
  const isLinked = project !== undefined && fs.realpathSync(project) !== fs.realpathSync(root)
  if (isLinked || process.env.npm_lifecycle_event === 'prepack') return prepare()
  if (NODE_ENV !== 'production' && !omitted.split(/\s+/).includes('dev')) {
    throw new PrepareError('ringcache cannot be built: its devDependencies are missing.')
  }
  console.error(
    'ringcache is not built, because devDependencies are omitted: `npm run build` installs them and builds.',
  )
}

/**
 * Returns whether a package that this machine needs is missing from node_modules or differs from package-lock.json.
 * A comparison of dates would install again after each `git checkout`, and would miss a copied folder.
 */
export function installNeeded() {
  const wanted = readJson(path.join(root, 'package-lock.json'))?.packages
  const installed = readJson(path.join(root, 'node_modules', '.package-lock.json'))?.packages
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

function install(log) {
  log('Installing dependencies (npm ci) …')
  // Use the npm executable that started this script. If `npm_execpath` does not point to npm, look npm up in the PATH.
  const npm = process.env.npm_execpath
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

function buildNeeded() {
  return readJson(stampFile)?.sources !== sources().digest
}

function compile(log) {
  log('Building (tsc) …')
  const before = readJson(stampFile)
  const { digest, files } = sources()
  // Delete dist if the set of source files has changed, because tsc does not delete the output of a deleted source.
  if (before?.files !== files) fs.rmSync(path.join(root, 'dist'), { recursive: true, force: true })
  for (const step of [
    // Skipping the type check gives the same output in less than half the time. `npm run check` checks the types.
    [compiler, '-p', 'tsconfig.build.json', '--noCheck'],
    [path.join(root, 'scripts', 'build-lib.mjs')],
    [path.join(root, 'scripts', 'build-commonjs.mjs')],
  ]) {
    const result = spawnSync(process.execPath, step, { cwd: root, stdio: ['ignore', 2, 2] })
    if (result.status !== 0) throw new PrepareError('The build failed; the errors are above.')
  }
  fs.writeFileSync(stampFile, `${JSON.stringify({ sources: digest, files })}\n`)
}

/**
 * Returns two hashes of the source files of dist. `files` changes when a file is added or removed, and `digest` also
 * changes when a file is modified.
 */
function sources() {
  const names = [
    'tsconfig.json',
    'tsconfig.build.json',
    'package.json',
    'package-lock.json',
    'scripts/build-chunks.mjs',
    'scripts/build-constants.mjs',
    'scripts/build-lib.mjs',
    'scripts/build-output.mjs',
    'scripts/build-commonjs.mjs',
  ]
  for (const name of fs.readdirSync(path.join(root, 'src'), { recursive: true })) {
    if (/\.(tsx?|css|html|svg)$/.test(name)) names.push(path.join('src', name))
  }
  names.sort()
  const digest = createHash('sha256')
  for (const name of names) {
    const { size, mtimeMs } = fs.statSync(path.join(root, name))
    digest.update(`${name}\0${size}\0${mtimeMs}\0`)
  }
  return { digest: digest.digest('hex'), files: createHash('sha256').update(names.join('\0')).digest('hex') }
}

function readJson(file) {
  let text
  try {
    text = fs.readFileSync(file, 'utf8')
  } catch (error) {
    if (error.code === 'ENOENT' || error.code === 'ENOTDIR') return undefined
    throw error
  }
  try {
    return JSON.parse(text)
  } catch {
    // A killed process may have left the file half written. Treat such a file as missing.
    return undefined
  }
}

function withLock(log, work) {
  fs.mkdirSync(lockFolder, { recursive: true })
  const giveUpAt = Date.now() + LOCK_WAIT_MS_MAX
  for (let waiting = false; !takeLock();) {
    const owner = lockOwner()
    if (owner !== undefined && !isAlive(owner)) {
      dropDeadLock(owner)
      continue
    }
    if (Date.now() > giveUpAt) {
      throw new PrepareError(
        `Another process (pid ${owner}) has been preparing this checkout for over ten minutes. ` +
          `End it, or remove ${path.relative(process.cwd(), lockFile)} if it is no part of this project.`,
      )
    }
    if (!waiting) log(`Waiting for process ${owner ?? '?'}, which is preparing this checkout …`)
    waiting = true
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, LOCK_POLL_MS)
  }
  try {
    work()
  } finally {
    fs.rmSync(lockFile, { force: true })
  }
}

/**
 * Tries to take the lock, and returns whether that succeeded. The lock file is created as a hard link to a finished
 * file, so that it appears atomically with its content.
 */
function takeLock() {
  const draft = `${lockFile}.${process.pid}`
  fs.writeFileSync(draft, String(process.pid))
  try {
    fs.linkSync(draft, lockFile)
    return true
  } catch (error) {
    if (error.code === 'EEXIST') return false
    throw error
  } finally {
    fs.rmSync(draft, { force: true })
  }
}

function lockOwner() {
  try {
    return Number(fs.readFileSync(lockFile, 'utf8'))
  } catch {
    return undefined
  }
}

/**
 * Removes the lock of a dead process. The lock file is renamed first, so that only one of several competing processes
 * removes it.
 */
function dropDeadLock(owner) {
  const aside = `${lockFile}.dead.${process.pid}`
  try {
    fs.renameSync(lockFile, aside)
  } catch {
    return
  }
  const moved = Number(fs.readFileSync(aside, 'utf8'))
  // If another process has taken the lock in the meantime, the renamed file is that process's valid lock, so put it
  // back.
  if (moved !== owner) fs.renameSync(aside, lockFile)
  else fs.rmSync(aside, { force: true })
}

function isAlive(pid) {
  try {
    process.kill(pid, 0)
    return true
  } catch (error) {
    return error.code === 'EPERM'
  }
}

/** Runs `main`. A PrepareError is printed and sets exit code 1. */
export function runScript(main) {
  try {
    main()
  } catch (error) {
    if (!(error instanceof PrepareError)) throw error
    console.error(error.message)
    process.exit(1)
  }
}

if (process.argv[1] !== undefined && path.resolve(process.argv[1]) === fileURLToPath(import.meta.url)) {
  runScript(() =>
    process.argv.includes('--package')
      ? preparePackage()
      : prepare({ build: !process.argv.includes('--install-only') }),
  )
}
