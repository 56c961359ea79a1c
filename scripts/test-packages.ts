/**
 * `npm run test:packages` tests the package as users install it. The script packs ringcache once. It then copies each
 * folder of test/packages to a temporary folder outside the checkout, installs the dependencies and the tarball there,
 * and runs `npm test`. `-- CASE…` runs only the named cases, and starts them in that order. `CASE:SOURCE`, such as
 * `application:tarball`, runs a case with one of its installation sources. The last line of output is "N passed, N
 * failed", and the exit code is 1 if any case failed.
 *
 * A case is a folder with its own package.json, which has a `test` script and the exact versions of all dependencies
 * except ringcache. The field `sources` lists where ringcache is installed from, and the case runs once per source: the
 * packed `tarball` (default), the URL of a `git` repository, a `folder` with a fresh clone, or such a clone with the
 * commands of the `readme`. The source `client` adds ringcache-client to the tarball. The test script finds the
 * package to import in RINGCACHE_PACKAGE, the packed files in RINGCACHE_TARBALL and RINGCACHE_CLIENT_TARBALL, and this
 * checkout in RINGCACHE_CHECKOUT. The output of npm and of the tests is printed only on failure, except that lines
 * beginning with `> ` are always printed.
 */

import { type SpawnOptions, spawn } from 'node:child_process'
import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { monitorEventLoopDelay } from 'node:perf_hooks'
import { root } from './manifest.ts'
import { PrepareError, prepare, runScript } from './prepare.ts'

type Source = 'tarball' | 'client' | 'git' | 'folder' | 'readme'
type Sources = Record<Source, () => Promise<string>>
type Case = Readonly<{ name: string; source: Source }>
type Result = Readonly<{ ok: boolean; output: string }>

const CASES = path.join(root, 'test', 'packages')
const CASE_TIMEOUT_MS = 10 * 60_000
const INSTALL_FLAGS = ['--include=dev', '--prefer-offline', '--no-audit', '--no-fund']

/**
 * Matches the environment variables that npm sets when it runs this script. These variables are withheld from child
 * processes, where they would change how npm treats the packages of the test cases.
 */
const OWN_VARIABLES =
  /^(npm_(package_|lifecycle_|command$|config_(local_prefix|loglevel)$)|INIT_CWD$|NODE_ENV$)/

const environment = Object.fromEntries(
  Object.entries(process.env).filter(([name]) => !OWN_VARIABLES.test(name)),
)

/** Runs a program to its end. */
function run(command: string, args: string[], { cwd, env = environment }: SpawnOptions): Promise<Result> {
  return new Promise((resolve) => {
    // `detached` gives the program its own process group, so that a timeout also kills the program's children.
    const child = spawn(command, args, { cwd, env, stdio: ['ignore', 'pipe', 'pipe'], detached: true })
    let output = ''
    for (const stream of [child.stdout, child.stderr]) {
      stream.setEncoding('utf8').on('data', (text) => {
        output += text
      })
    }
    const timer = setTimeout(() => {
      output += `\nended after ${CASE_TIMEOUT_MS / 1000} s\n`
      process.kill(-Number(child.pid), 'SIGKILL')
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

/** Runs a program, and throws a PrepareError if the program fails. */
async function must(command: string, args: string[], cwd: string): Promise<void> {
  const { ok, output } = await run(command, args, { cwd })
  if (!ok) throw new PrepareError(`${command} ${args.join(' ')} failed:\n${output}`)
}

/**
 * Returns a function for each installation source. The function creates the source on first use, and resolves to its
 * path or URL.
 *
 * The tarball contains the build of this checkout. The other sources test the build itself, so they build ringcache
 * from a fresh clone, each by a different route (`preparePackage` in prepare.ts). The small case `application` is the
 * only case that uses them.
 * - With `git`, npm installs the development packages itself, and then runs `prepare`.
 * - With `folder`, npm installs nothing in the clone, so `prepare` has to notice the link and install the packages.
 * - With `readme`, `npm pack` runs `prepack`, which has to install the packages and build before the files are packed.
 * @param work a temporary folder
 */
function sourcesIn(work: string): Sources {
  const once = (make: () => Promise<string>) => {
    let made: Promise<string> | undefined
    return () => {
      made ??= make()
      return made
    }
  }
  const tarball = once(async () => {
    const folder = path.join(work, 'tarball')
    fs.mkdirSync(folder)
    await must('npm', ['pack', '--ignore-scripts', '--pack-destination', folder], root)
    return path.join(folder, ...fs.readdirSync(folder))
  })
  const client = once(async () => {
    const folder = path.join(work, 'client')
    fs.mkdirSync(folder)
    await must('npm', ['--prefix', root, 'run', 'pack:client'], folder)
    return path.join(folder, ...fs.readdirSync(folder))
  })
  // Creates a separate git repository with the current files of this checkout, including uncommitted changes.
  const repository = once(async () => {
    const folder = path.join(work, 'repository')
    const git = (...args: string[]) =>
      must('git', [`--git-dir=${folder}`, `--work-tree=${root}`, ...args], root)
    await must('git', ['init', '--quiet', '--bare', folder], work)
    await git('add', '--all')
    const author = ['-c', 'user.name=test', '-c', 'user.email=test@localhost', '-c', 'commit.gpgsign=false']
    await git(...author, 'commit', '--quiet', '--no-verify', '-m', 'The files of the checkout')
    return folder
  })
  const cloneIn = (name: string) =>
    once(async () => {
      const folder = path.join(work, name)
      await must('git', ['clone', '--quiet', await repository(), folder], work)
      return folder
    })
  return {
    tarball,
    client,
    git: async () => `git+file://${await repository()}`,
    folder: cloneIn('clone'),
    // This clone is named `ringcache` and lies beside the folders of the cases, where the README's commands expect it.
    readme: cloneIn('ringcache'),
  }
}

/** Runs the `npm` commands in the README's first shell block, exactly as they are written. */
function installAsInReadme(clone: string, cwd: string): Promise<Result> {
  const block = /```sh\n(.*?)```/s.exec(fs.readFileSync(path.join(clone, 'README.md'), 'utf8'))?.[1]
  const env = { ...environment, npm_config_prefer_offline: 'true', npm_config_audit: 'false' }
  return run('sh', ['-ec', block?.match(/^npm .*/gm)?.join('\n') ?? 'false'], { cwd, env })
}

/** Runs one case in `folder`. */
async function runCase({ name, source }: Case, folder: string, sources: Sources): Promise<Result> {
  fs.cpSync(path.join(CASES, name), folder, { recursive: true })
  // Installing a packed file needs no lifecycle scripts. The other sources need a script to build ringcache.
  const flags = ['tarball', 'client'].includes(source)
    ? ['--ignore-scripts', ...INSTALL_FLAGS]
    : INSTALL_FLAGS
  const from = await sources[source]()
  const tarball = await sources.tarball()
  const installed = await (source === 'readme'
    ? installAsInReadme(from, folder)
    : run('npm', ['install', ...flags, from, ...(source === 'client' ? [tarball] : [])], { cwd: folder }))
  if (!installed.ok) return installed
  const env = {
    ...environment,
    RINGCACHE_PACKAGE: 'ringcache',
    RINGCACHE_TARBALL: tarball,
    RINGCACHE_CHECKOUT: root,
    ...(source === 'client' && { RINGCACHE_PACKAGE: 'ringcache-client', RINGCACHE_CLIENT_TARBALL: from }),
  }
  return run('npm', ['test', '--silent'], { cwd: folder, env })
}

/**
 * Returns the cases and sources that the arguments select. A case with `"byName": true` runs only when it is requested
 * by name.
 */
function chosenCases(asked: readonly string[]): Case[] {
  const cases = fs.readdirSync(CASES).filter((name) => fs.existsSync(path.join(CASES, name, 'package.json')))
  return (asked.length > 0 ? asked : cases).flatMap((word) => {
    const [name = '', source] = word.split(/:(.*)/s)
    if (!cases.includes(name))
      throw new PrepareError(`no such case: ${name}; the cases are ${cases.join(', ')}`)
    const { sources = ['tarball'], byName = false } = JSON.parse(
      fs.readFileSync(path.join(CASES, name, 'package.json'), 'utf8'),
    )
    if (byName && asked.length === 0) return []
    if (source === undefined) return sources.map((source: Source) => ({ name, source }))
    if (sources.includes(source)) return [{ name, source: source as Source }]
    throw new PrepareError(`no such source: ${word}; the sources of ${name} are ${sources.join(', ')}`)
  })
}

/** Removes duplicate cases, because two runs of the same case and source would share one folder. */
function withoutRepeats(cases: readonly Case[]): Case[] {
  return [...new Map(cases.map((one) => [`${one.name}:${one.source}`, one])).values()]
}

async function main(): Promise<void> {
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
      // After a failure, print the longest event-loop delay, to show whether a stalled machine was the cause. This
      // process is almost idle, so a delay of seconds means that the whole machine stalled.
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

await runScript(main)
