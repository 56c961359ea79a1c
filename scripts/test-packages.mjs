/**
 * `npm run test:packages`: tests the package as users install it. Packs it once; then copies each folder of
 * test/packages to a temporary folder outside the checkout, installs its dependencies and the tarball there, and runs its
 * `npm test`. `-- CASE…` runs only those cases, and starts them in that order. `CASE:SOURCE`, such as `application:tarball`,
 * runs a case from one of its sources.
 * Ends with the line "N passed, N failed"; the exit code is 1 if any failed.
 *
 * A case is a folder with its own package.json: exact versions of what it needs, without ringcache, and a `test` script.
 * `sources` in it lists from where ringcache is installed, once each: the packed `tarball` (default), the URL of a `git`
 * repository, a `folder` with a fresh clone, or such a clone with the commands of the `readme`. The script finds the tarball
 * in RINGCACHE_TARBALL and this checkout in RINGCACHE_CHECKOUT. The output of npm and of the tests is printed on failure, and
 * lines that begin with `> ` always.
 */

import { spawn } from 'node:child_process'
import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { monitorEventLoopDelay } from 'node:perf_hooks'
import { PrepareError, prepare, root } from './prepare.mjs'

const CASES = path.join(root, 'test', 'packages')
const CASE_TIMEOUT_MS = 10 * 60_000
const INSTALL_FLAGS = ['--include=dev', '--prefer-offline', '--no-audit', '--no-fund']

/** Variables that npm sets for the script of this package, and that would change what npm does for another one. */
const OWN_VARIABLES =
  /^(npm_(package_|lifecycle_|command$|config_(local_prefix|loglevel)$)|INIT_CWD$|NODE_ENV$)/

const environment = Object.fromEntries(
  Object.entries(process.env).filter(([name]) => !OWN_VARIABLES.test(name)),
)

/** Runs a program to its end. @returns {Promise<{ ok: boolean, output: string }>} */
function run(command, args, { cwd, env = environment }) {
  return new Promise((resolve) => {
    // A process group of its own, so that a timeout also ends what the program started.
    const child = spawn(command, args, { cwd, env, stdio: ['ignore', 'pipe', 'pipe'], detached: true })
    let output = ''
    for (const stream of [child.stdout, child.stderr]) {
      stream.setEncoding('utf8').on('data', (text) => {
        output += text
      })
    }
    const timer = setTimeout(() => {
      output += `\nended after ${CASE_TIMEOUT_MS / 1000} s\n`
      process.kill(-child.pid, 'SIGKILL')
    }, CASE_TIMEOUT_MS)
    child.on('error', (error) => {
      output += error.message
    })
    child.on('close', (code) => {
      clearTimeout(timer)
      resolve({ ok: code === 0, output })
    })
  })
}

/** Runs a program that has to succeed. */
async function must(command, args, cwd) {
  const { ok, output } = await run(command, args, { cwd })
  if (!ok) throw new PrepareError(`${command} ${args.join(' ')} failed:\n${output}`)
}

/**
 * What is installed for each source. Each is made when a case first asks for it.
 *
 * The tarball has the build of this checkout. Each other source builds ringcache from a fresh clone, because that build is what
 * it tests, and each reaches it in another way (`preparePackage` in prepare.mjs). Only the small case `application` uses them.
 * - `git`: npm installs the development packages itself, and then runs `prepare`.
 * - `folder`: npm installs nothing in the clone, so `prepare` has to notice the link and install them.
 * - `readme`: `npm pack` runs `prepack`, which has to install them and build before the files are packed.
 * @param {string} work a temporary folder
 */
function sourcesIn(work) {
  const once = (make) => {
    let made
    return () => {
      made ??= make()
      return made
    }
  }
  const tarball = once(async () => {
    const folder = path.join(work, 'tarball')
    fs.mkdirSync(folder)
    await must('npm', ['pack', '--ignore-scripts', '--pack-destination', folder], root)
    return path.join(folder, fs.readdirSync(folder)[0])
  })
  // A repository of its own, with the files as they are in this checkout, committed or not.
  const repository = once(async () => {
    const folder = path.join(work, 'repository')
    const git = (...args) => must('git', [`--git-dir=${folder}`, `--work-tree=${root}`, ...args], root)
    await must('git', ['init', '--quiet', '--bare', folder], work)
    await git('add', '--all')
    const author = ['-c', 'user.name=test', '-c', 'user.email=test@localhost', '-c', 'commit.gpgsign=false']
    await git(...author, 'commit', '--quiet', '--no-verify', '-m', 'The files of the checkout')
    return folder
  })
  const cloneIn = (name) =>
    once(async () => {
      const folder = path.join(work, name)
      await must('git', ['clone', '--quiet', await repository(), folder], work)
      return folder
    })
  return {
    tarball,
    git: async () => `git+file://${await repository()}`,
    folder: cloneIn('clone'),
    // The folders of the cases are beside it.
    readme: cloneIn('ringcache'),
  }
}

/** Runs the commands of the README's first block that begin with `npm`, as they are written. */
function installAsInReadme(clone, cwd) {
  const [, block] = /```sh\n(.*?)```/s.exec(fs.readFileSync(path.join(clone, 'README.md'), 'utf8'))
  const env = { ...environment, npm_config_prefer_offline: 'true', npm_config_audit: 'false' }
  return run('sh', ['-ec', block.match(/^npm .*/gm).join('\n')], { cwd, env })
}

/** Runs one case in `folder`. @returns {Promise<{ ok: boolean, output: string }>} */
async function runCase({ name, source }, folder, sources) {
  fs.cpSync(path.join(CASES, name), folder, { recursive: true })
  // Packages of a tarball need no scripts; from elsewhere, a script builds ringcache.
  const flags = source === 'tarball' ? ['--ignore-scripts', ...INSTALL_FLAGS] : INSTALL_FLAGS
  const from = await sources[source]()
  const installed = await (source === 'readme'
    ? installAsInReadme(from, folder)
    : run('npm', ['install', ...flags, from], { cwd: folder }))
  if (!installed.ok) return installed
  const env = { ...environment, RINGCACHE_TARBALL: await sources.tarball(), RINGCACHE_CHECKOUT: root }
  return run('npm', ['test', '--silent'], { cwd: folder, env })
}

/** A case with `"byName": true` runs only when it is asked for. @returns {{ name: string, source: string }[]} */
function chosenCases(asked) {
  const cases = fs.readdirSync(CASES).filter((name) => fs.existsSync(path.join(CASES, name, 'package.json')))
  return (asked.length > 0 ? asked : cases).flatMap((word) => {
    const [name, source] = word.split(/:(.*)/s)
    if (!cases.includes(name))
      throw new PrepareError(`no such case: ${name}; the cases are ${cases.join(', ')}`)
    const { sources = ['tarball'], byName = false } = JSON.parse(
      fs.readFileSync(path.join(CASES, name, 'package.json'), 'utf8'),
    )
    if (byName && asked.length === 0) return []
    if (source === undefined) return sources.map((source) => ({ name, source }))
    if (sources.includes(source)) return [{ name, source }]
    throw new PrepareError(`no such source: ${word}; the sources of ${name} are ${sources.join(', ')}`)
  })
}

/** A case that is named twice runs once, since each has one folder. */
function withoutRepeats(cases) {
  return [...new Map(cases.map((one) => [`${one.name}:${one.source}`, one])).values()]
}

async function main() {
  const waiting = withoutRepeats(chosenCases(process.argv.slice(2)))
  prepare()
  const work = fs.mkdtempSync(path.join(os.tmpdir(), 'ringcache-packages-'))
  const sources = sourcesIn(work)
  const counts = { passed: 0, failed: 0 }
  const worker = async () => {
    for (let next = waiting.shift(); next !== undefined; next = waiting.shift()) {
      const folder = path.join(work, `${next.name}-${next.source}`)
      const startedMs = performance.now()
      const delays = monitorEventLoopDelay({ resolution: 20 })
      delays.enable()
      const { ok, output } = await runCase(next, folder, sources)
      delays.disable()
      counts[ok ? 'passed' : 'failed']++
      const seconds = ((performance.now() - startedMs) / 1000).toFixed(1)
      console.log(`${ok ? 'ok    ' : 'FAILED'} ${next.name} from ${next.source} (${seconds} s)`)
      // This process only waits, so a delay of seconds shows that the machine stalled.
      if (!ok) console.log(`       longest delay of the event loop: ${Math.round(delays.max / 1e6)} ms`)
      const lines = output.trimEnd().split('\n')
      for (const line of lines) if (!ok || line.startsWith('> ')) console.log(`       ${line}`)
      fs.rmSync(folder, { recursive: true, force: true })
    }
  }
  try {
    await Promise.all(Array.from({ length: Math.min(os.availableParallelism(), 4) }, worker))
  } finally {
    fs.rmSync(work, { recursive: true, force: true })
  }
  console.log(`${counts.passed} passed, ${counts.failed} failed`)
  process.exitCode = counts.failed === 0 ? 0 : 1
}

try {
  await main()
} catch (error) {
  if (!(error instanceof PrepareError)) throw error
  console.error(error.message)
  process.exitCode = 1
}
