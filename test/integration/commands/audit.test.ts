/**
 * Tests the audit log of a real node: the recording of operator actions, recovery from a crash, and the commands that
 * verify and show the log.
 */

import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import type { AuditRecord } from '../../../src/security/audit-chain.ts'
import type { AuditVerdict } from '../../../src/security/audit-check.ts'
import { type Launched, launch, type Printed } from '../../harness/launch.ts'
import { ask, runCommand } from '../../support/processes/commands.ts'
import { configure } from '../../support/processes/configured-nodes.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const PORT = 9330

const started: Launched[] = []
afterEach(() => {
  for (const { child } of started) child.kill('SIGKILL')
})

interface Verified {
  readonly whole: boolean
  readonly logs: readonly (AuditVerdict & { readonly folder: string })[]
}

it('the audit log records who did what, and survives a crash of the node', async () => {
  using config = configure(PORT, 1, { audit: { folder: 'audit' } })
  const folder = join(config.folder, 'audit', 'node1')
  const ringcache = (...args: string[]): Promise<Printed> => ask(config.addresses, ...args)
  const audit = async (...args: string[]): Promise<{ code: number | null; text: string }> => {
    const { code, stdout } = await runCommand(['audit', ...args])
    return { code, text: stdout }
  }
  const start = async (): Promise<Launched> => {
    const node = launch(config.start(1), { stdio: 'ignore' })
    started.push(node)
    await using cache = await connect({ ...PATIENT, nodes: config.addresses })
    await cache.set('greeting', 'secret value')
    return node
  }
  const files = (): string[] => readdirSync(folder).map((name) => join(folder, name))
  const text = (): string =>
    files()
      .map((file) => readFileSync(file, 'utf8'))
      .join('')

  const first = await start()
  expect((await ringcache('region', 'create', 'sessions')).code).toBe(0)
  await using cache = await connect({ ...PATIENT, nodes: config.addresses })
  await cache.lock('job', { ttl: '30s' })
  expect((await ringcache('lock', 'break', 'job')).code).toBe(0)
  await expect.poll(text).toContain('lock.broken')
  first.child.kill('SIGKILL')
  await first.ended
  // Append a truncated line, as a crash in the middle of a write would.
  const [file = ''] = files()
  writeFileSync(file, '{"sequence":4,"time":"20', { flag: 'a' })

  const second = await start()
  expect((await ringcache('region', 'create', 'carts')).code).toBe(0)
  second.child.kill('SIGTERM')
  expect(await second.ended).toEqual({ code: 0, signal: null })

  const { code, text: json } = await audit('verify', folder, '-o', 'json')
  expect(code).toBe(0)
  expect(JSON.parse(json) as Verified).toMatchObject({
    whole: true,
    logs: [{ folder, whole: true, entries: 7, lost: 0 }],
  })
  const shown = JSON.parse((await audit('show', folder, '-o', 'json')).text) as { entries: AuditRecord[] }
  expect(shown.entries.map(({ action, outcome }) => `${action} ${outcome}`)).toEqual([
    'node.started done',
    'region.created done',
    'lock.broken done',
    'audit.mended done',
    'node.started done',
    'region.created done',
    'node.stopped done',
  ])
  expect(shown.entries[2]).toMatchObject({
    node: 'node1',
    caller: { name: 'anyone', proof: 'open' },
    address: expect.stringMatching(/^127\.0\.0\.1:\d+$/),
    details: { region: 'default', key: 'job' },
  })
  expect(text()).not.toContain('secret value')

  // Tamper with the log entry that records who created the region.
  writeFileSync(file, readFileSync(file, 'utf8').replace('"sessions"', '"sessionz"'))
  const changed = await audit('verify', '--config', join(config.folder, 'cluster.yaml'))
  expect(changed.code).toBe(4)
  expect(changed.text).toMatch(/NOT INTACT.*\n.*entry 2 was changed/)
})
