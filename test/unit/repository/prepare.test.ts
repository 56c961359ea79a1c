/**
 * Tests that scripts/prepare.ts installs and builds only when something has changed. The script runs in a temporary
 * folder, with fakes of npm and the compilers that log each call.
 */

import { spawn, spawnSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const root = resolve(import.meta.dirname, '../../..')
const LOCK = {
  packages: {
    '': {},
    'node_modules/a': { version: '1.0.0' },
    'node_modules/b': { version: '2.0.0', optional: true },
  },
}
const NPM = `
  const fs = require('node:fs')
  fs.appendFileSync('calls.log', 'npm ' + process.argv[2] + '\\n')
  if (fs.existsSync('npm-fails')) process.exit(1)
  fs.cpSync('package-lock.json', 'node_modules/.package-lock.json')
`
const TSC = `
  const fs = require('node:fs')
  fs.appendFileSync('calls.log', 'tsc\\n')
  fs.mkdirSync('dist', { recursive: true })
  for (const name of fs.readdirSync('src')) fs.writeFileSync('dist/' + name.replace('.ts', '.js'), '')
  if (fs.existsSync('tsc-kills')) process.kill(process.ppid, 'SIGKILL')
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300)
  process.exit(fs.existsSync('tsc-fails') ? 2 : 0)
`
const stepNamed = (name: string): string => `
  import fs from 'node:fs'
  fs.appendFileSync('calls.log', '${name}\\n')
`

let folder: string

beforeEach(() => {
  folder = folderForTest()
  for (const name of ['scripts/prepare.ts', 'scripts/manifest.ts'])
    cpSync(join(root, name), join(folder, name))
  for (const name of ['chunks', 'constants', 'output', 'lib', 'commonjs'])
    write(`scripts/build-${name}.ts`, stepNamed(name))
  for (const name of ['src', 'npm', 'node_modules/typescript/bin'])
    mkdirSync(join(folder, name), { recursive: true })
  write('package.json', '{ "type": "module" }')
  // The fakes of npm and tsc are CommonJS.
  for (const name of ['npm', 'node_modules/typescript']) write(`${name}/package.json`, '{}')
  write('tsconfig.json', '{}')
  write('tsconfig.build.json', '{}')
  write('package-lock.json', JSON.stringify(LOCK))
  write('src/a.ts', '')
  write('npm/npm-cli.js', NPM)
  write('node_modules/typescript/bin/tsc', TSC)
})

function write(name: string, text: string): void {
  writeFileSync(join(folder, name), text)
}

const environment = (): NodeJS.ProcessEnv => ({
  ...process.env,
  npm_execpath: join(folder, 'npm/npm-cli.js'),
})

function prepare(...args: string[]): { status: number | null; output: string } {
  return prepareIn(environment(), ...args)
}

function prepareIn(env: NodeJS.ProcessEnv, ...args: string[]): { status: number | null; output: string } {
  const result = spawnSync(process.execPath, ['scripts/prepare.ts', ...args], {
    cwd: folder,
    env,
    encoding: 'utf8',
  })
  return { status: result.status, output: result.stderr }
}

/** Returns the logged calls of npm and the compilers, and clears the log. */
function calls(): string[] {
  const log = join(folder, 'calls.log')
  const lines = existsSync(log) ? readFileSync(log, 'utf8').trim().split('\n') : []
  rmSync(log, { force: true })
  return lines
}

describe('preparing a checkout', () => {
  it('installs and builds once, then finds nothing to do', () => {
    expect(prepare().status).toBe(0)
    expect(calls()).toEqual(['npm ci', 'tsc', 'lib', 'commonjs'])
    expect(prepare()).toEqual({ status: 0, output: '' })
    expect(calls()).toEqual([])
  })

  it('installs again when a required package changes in the lockfile', () => {
    prepare()
    calls()
    write(
      'package-lock.json',
      JSON.stringify({ packages: { ...LOCK.packages, 'node_modules/a': { version: '1.0.1' } } }),
    )
    prepare('--install-only')
    expect(calls()).toEqual(['npm ci'])
  })

  it('does not install again for missing optional packages, which may be for other platforms', () => {
    const { 'node_modules/b': _, ...needed } = LOCK.packages
    write('node_modules/.package-lock.json', JSON.stringify({ packages: needed }))
    prepare('--install-only')
    expect(calls()).toEqual([])
  })

  it('builds again when a source file changes, and removes the output of a deleted source file', () => {
    prepare()
    calls()
    write('src/b.ts', 'x')
    prepare()
    expect(calls()).toEqual(['tsc', 'lib', 'commonjs'])
    expect(existsSync(join(folder, 'dist/b.js'))).toBe(true)
    rmSync(join(folder, 'src/b.ts'))
    prepare()
    expect(calls()).toEqual(['tsc', 'lib', 'commonjs'])
    expect(existsSync(join(folder, 'dist/b.js'))).toBe(false)
  })

  it('reports a failure of npm or the compiler, and tries again on the next run', () => {
    write('npm-fails', '')
    expect(prepare()).toMatchObject({ status: 1, output: expect.stringContaining('npm ci failed') })
    rmSync(join(folder, 'npm-fails'))
    write('tsc-fails', '')
    expect(prepare()).toMatchObject({ status: 1, output: expect.stringContaining('The build failed') })
    rmSync(join(folder, 'tsc-fails'))
    calls()
    expect(prepare().status).toBe(0)
    expect(calls()).toEqual(['tsc', 'lib', 'commonjs'])
  })

  it('only one of several concurrent processes does the work, while the others wait', async () => {
    const statuses = await Promise.all(
      [1, 2, 3].map(
        () =>
          new Promise((done) => {
            spawn(process.execPath, ['scripts/prepare.ts'], {
              cwd: folder,
              env: environment(),
              stdio: 'ignore',
            }).on('exit', done)
          }),
      ),
    )
    expect(statuses).toEqual([0, 0, 0])
    expect(calls()).toEqual(['npm ci', 'tsc', 'lib', 'commonjs'])
  })

  it('takes over the lock of a process that is gone', () => {
    write('tsc-kills', '')
    expect(prepare().status).not.toBe(0)
    rmSync(join(folder, 'tsc-kills'))
    calls()
    expect(prepare().status).toBe(0)
    expect(calls()).toEqual(['tsc', 'lib', 'commonjs'])
  })
})

describe('the `prepare` script under a package manager', () => {
  /** Runs the script as npm does when it installs this package into `project`. */
  const byNpm = (project: string, more: NodeJS.ProcessEnv = {}): ReturnType<typeof prepare> => {
    const { NODE_ENV: _, npm_config_omit: __, ...rest } = environment()
    const env = { ...rest, npm_lifecycle_event: 'prepare', npm_config_local_prefix: project, ...more }
    return prepareIn(env, '--package')
  }

  it('builds with the installed dependencies, without reinstalling them', () => {
    expect(byNpm(folder).status).toBe(0)
    expect(calls()).toEqual(['tsc', 'lib', 'commonjs'])
  })

  it('skips the build and prints a message if devDependencies are omitted', () => {
    rmSync(join(folder, 'node_modules/typescript'), { recursive: true })
    expect(byNpm(folder, { npm_config_omit: 'dev' })).toMatchObject({
      status: 0,
      output: expect.stringContaining('devDependencies are omitted'),
    })
    expect(calls()).toEqual([])
  })

  it('installs dependencies first if another project links to this folder', () => {
    rmSync(join(folder, 'node_modules/typescript'), { recursive: true })
    // The fake npm installs no compiler, so the build after the installation fails.
    expect(byNpm(tmpdir(), { NODE_ENV: 'production' }).output).toContain('The build failed')
    expect(calls()).toEqual(['npm ci'])
  })
})
