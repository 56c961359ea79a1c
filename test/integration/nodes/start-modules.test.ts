/**
 * Tests that modules for optional features are not loaded at startup, because loading modules dominates the startup
 * time.
 */

import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { launch, THIS_BUILD } from '../../harness/launch.ts'
import { runCommand } from '../../support/processes/commands.ts'
import { type Configured, configure } from '../../support/processes/configured-nodes.ts'
import { PATIENT, PATIENT_COMMAND } from '../../support/runner/patience.ts'

const RECORDER = resolve(import.meta.dirname, './module-list.mjs')

/** Starts a node, runs `work`, stops the node, and returns the modules that the node has loaded. */
async function modulesLoadedBy(config: Configured, work?: () => Promise<void>): Promise<string[]> {
  const list = join(config.folder, 'modules')
  const { child, ended } = launch(config.start(1), {
    stdio: ['ignore', 'pipe', 'inherit'],
    env: { MODULE_LIST: list, NODE_OPTIONS: `--import=${RECORDER}` },
  })
  let said = ''
  while (!said.includes('"topology"')) said += (await once(child.stdout as NodeJS.ReadableStream, 'data'))[0]
  try {
    await work?.()
  } finally {
    child.kill('SIGTERM')
  }
  expect(await ended).toEqual({ code: 0, signal: null })
  return readFileSync(list, 'utf8').split('\n')
}

/**
 * Runs an ECMAScript module in `cwd`.
 * @returns the module's output, parsed as JSON
 */
async function resultOf(program: string, cwd: string): Promise<unknown> {
  const args = ['--input-type=module', '--eval', program]
  // Use an empty environment, because the test runner's NODE_PATH would make packages resolvable.
  const { stdout } = await promisify(execFile)(process.execPath, args, { cwd, env: {} })
  return JSON.parse(stdout)
}

it('a starting node does not load gRPC reflection, the AWS SDK or other commands', async () => {
  using config = configure(9260, 1)
  const loaded = await modulesLoadedBy(config)
  const among = (part: string): string[] => loaded.filter((module) => module.includes(part))
  expect(among('/dist/lib/cache-node-')).toHaveLength(1)
  // Limit the number of files, because loading hundreds of modules would take longer than the rest of the startup.
  expect(among('/dist/lib/').length).toBeLessThan(50)
  expect(among('/dist/cli/')).toHaveLength(1)
  // These packages must be loaded at startup, because loading them later would stall a serving node.
  for (const part of ['/@grpc/grpc-js/', '/@grpc/proto-loader/', '/grpc-health-check/'])
    expect(among(part)).not.toEqual([])
  for (const part of [
    '/@grpc/reflection/',
    '/dist/lib/aws-sdk',
    '/dist/lib/snapshot-',
    '/dist/lib/admin-commands-',
    '/dist/lib/data-commands-',
  ])
    expect(among(part)).toEqual([])
})

it('a node loads no module for a backup into a folder, because that would stall its calls', async () => {
  using config = configure(9260, 1)
  const atStart = await modulesLoadedBy(config)
  rmSync(join(config.folder, 'modules'))
  const loaded = await modulesLoadedBy(config, async () => {
    const to = ['--to', join(config.folder, 'backups'), '-a', config.addresses.join(), ...PATIENT_COMMAND]
    expect(await runCommand(['backup', 'create', 'monday', ...to])).toMatchObject({ code: 0 })
  })
  expect(new Set(loaded)).toEqual(new Set(atStart))
  expect(loaded.filter((module) => module.includes('aws-sdk'))).toEqual([])
})

it('a client works without its npm dependencies, and names the missing package if a value needs it', async () => {
  using config = configure(9260, 1)
  cpSync(join(THIS_BUILD, 'dist/lib'), join(config.folder, 'lib'), { recursive: true })
  writeFileSync(join(config.folder, 'package.json'), '{ "type": "module" }')
  const connecting = `const cache = await connect(${JSON.stringify({ nodes: config.addresses, ...PATIENT })})`
  const complete = `
    import { connect } from 'ringcache'
    ${connecting}
    await cache.getOrSet('page', () => 'ring'.repeat(5000))
    await cache.getOrSet('set', () => new Set([1]))
    console.log(JSON.stringify([(await cache.get('page')).length, [...(await cache.get('set'))]]))
    await cache.close()`
  const withoutPackages = `
    import { connect } from './lib/index.js'
    ${connecting}
    await cache.set('user', { name: 'Ada', since: new Date(0) })
    await cache.getOrSet('page', () => '')
    await cache.getOrSet('set', () => [])
    const calls = [cache.get('set'), cache.set('set', new Set())]
    const failures = (await Promise.allSettled(calls)).map(({ reason }) => reason.code + ' ' + reason.message)
    console.log(JSON.stringify([await cache.get('user'), (await cache.get('page')).length, ...failures]))
    await cache.close()`
  await modulesLoadedBy(config, async () => {
    expect(await resultOf(complete, THIS_BUILD)).toEqual([20_000, [1]])
    expect(await resultOf(withoutPackages, config.folder)).toEqual([
      { name: 'Ada', since: '1970-01-01T00:00:00.000Z' },
      20_000,
      ...['msgpackr', 'msgpackr'].map((name) =>
        expect.stringMatching(`^CONFIGURATION .*the package ${name} could not be loaded`),
      ),
    ])
    expect(await resultOf(complete, THIS_BUILD)).toEqual([20_000, [1]])
  })
})

it('dates survive a round trip even if msgpackr was loaded while the Date class was faked', async () => {
  const program = `
    import { connect } from 'ringcache'
    const cache = await connect({ embedded: true, timeout: ${PATIENT.timeout} })
    const RealDate = Date
    const FakeDate = class extends RealDate {}
    globalThis.Date = FakeDate
    await cache.set('first', new Set())
    const isStillFaked = Date === FakeDate
    globalThis.Date = RealDate
    await cache.set('dates', new Set([new Date(0)]))
    console.log(JSON.stringify([isStillFaked, ...(await cache.get('dates'))]))`
  expect(await resultOf(program, THIS_BUILD)).toEqual([true, '1970-01-01T00:00:00.000Z'])
})
