/**
 * Runs the `ringcache site` commands as processes against two sites. Each site has its own tokens. The tests follow the
 * steps in the guide.
 */

import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { systemRandom } from '../../../src/adapters/system/random.ts'
import { connectAdmin } from '../../../src/admin/connect.ts'
import { addSite } from '../../../src/admin/sites/add-site.ts'
import { connect } from '../../../src/client/connect.ts'
import { hashOfToken, newToken } from '../../../src/security/tokens.ts'
import { type Synchronizer, synchronizer } from '../../../src/sites/index.ts'
import { Warmer } from '../../../src/warming/index.ts'
import { type Example, examples, run } from '../../cluster/repository/guide-examples.ts'
import { CertificateFolder, TestAuthority } from '../../harness/certificates.ts'
import { MAIN } from '../../harness/launch.ts'
import { launchScript } from '../../harness/processes.ts'
import { startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { runCommand } from '../../support/processes/commands.ts'
import { PATIENT, PATIENT_COMMAND } from '../../support/runner/patience.ts'

const PORTS = { eu: 23_100, us: 23_110 }
const TOKENS = { eu: newToken(systemRandom), us: newToken(systemRandom) }
const US = `127.0.0.1:${PORTS.us}`
type Name = keyof typeof PORTS

async function startSite(name: Name, tls?: { readonly ca: string; readonly clients: string }) {
  const cluster = await startNodeCluster(PORTS[name], 1, {
    ...(tls && { tls }),
    auth: { tokens: [{ name: 'ops', hash: hashOfToken(TOKENS[name]), roles: ['admin'] }] },
    regions: { sessions: { sites: { mode: 'copy' } } },
  })
  const auth = { token: TOKENS[name] }
  const options = { ...PATIENT, nodes: cluster.addresses, auth, ...(tls && { tls: { ca: tls.ca } }) }
  const cache = await connect({ ...options, region: 'sessions' })
  let closing: Promise<void> | undefined
  const close = () => (closing ??= cache.close().then(() => cluster.close()))
  onTestFinished(close)
  return { cache, close }
}

const argsIn = (name: Name, line: string) => ['site', ...line.split(' '), '-a', `127.0.0.1:${PORTS[name]}`]
const variablesIn = (name: Name) => ({
  RINGCACHE_TOKEN: TOKENS[name],
  RINGCACHE_SITE_EU_TOKEN: TOKENS.eu,
  RINGCACHE_SITE_US_TOKEN: TOKENS.us,
})
const site = (name: Name, line: string) =>
  runCommand([...argsIn(name, line), ...PATIENT_COMMAND], variablesIn(name))

function launch(args: readonly string[], env: NodeJS.ProcessEnv) {
  const script = launchScript(args, { env })
  const stop = async (): Promise<number | null> => {
    await script.end('SIGTERM')
    return (await script.finished).code
  }
  onTestFinished(async () => void (await stop()))
  return { output: () => script.output, stop }
}

const startSync = (name: Name) =>
  launch([MAIN, ...argsIn(name, 'sync'), ...PATIENT_COMMAND], variablesIn(name))

it('`site add` asks before emptying the new site, and `site sync` sends changes until it is stopped', async () => {
  const [eu, us] = await Promise.all([startSite('eu'), startSite('us')])
  await Promise.all([eu.cache.set('kept', 1), us.cache.set('old', 1)])
  const foreign = await runCommand([...argsIn('eu', `add us ${US} --as eu`), ...PATIENT_COMMAND], {
    RINGCACHE_TOKEN: TOKENS.eu,
  })
  expect(foreign).toMatchObject({ code: 3, stderr: expect.stringMatching(/^site us: .*token/) })
  const asking = await site('eu', `add us ${US} --as eu`)
  expect(asking.stderr).toMatch(/sessions +us +1 +it joins.*add --yes/s)
  expect([asking.code, await us.cache.has('old')]).toEqual([1, true])

  expect(await site('eu', `add us ${US} --as eu --yes`)).toMatchObject({ code: 0 })
  expect([await eu.cache.has('kept'), await us.cache.has('old')]).toEqual([true, false])
  const waiting = launch([MAIN, ...argsIn('eu', 'warm us'), ...PATIENT_COMMAND], variablesIn('eu'))
  await expect.poll(waiting.output).toMatch(/held up: no synchronizer.*ringcache site sync/)
  const sync = startSync('eu')
  await expect.poll(waiting.output).toMatch(/sessions +1 +0 +0/)
  await eu.cache.set('greeting', 'hello')
  await expect.poll(() => us.cache.get('greeting')).toBe('hello')
  await expect.poll(sync.output).toContain('sessions: synchronizes eu with us')
  const { links } = JSON.parse((await site('eu', 'status -o json')).stdout)
  expect(links).toContainEqual(expect.objectContaining({ from: 'eu', to: 'us', imported: 2, gaps: 0 }))
  const warmed = await site('eu', 'warm us --keys k* -o json')
  expect(JSON.parse(warmed.stdout).regions).toEqual([
    { region: 'sessions', arrived: 1, dropped: 0, skipped: 0 },
  ])
  expect(await us.cache.get('kept')).toBe(1)
  const shown = await site('eu', 'warm us --keys k*')
  expect(shown.stderr).toMatch(/^sessions: 1 of 1 keys/m)
  expect(shown.stdout).toMatch(/^REGION +ARRIVED +DROPPED +SKIPPED\nsessions +1 +0 +0\n$/)
  expect((await site('eu', 'warm mars')).stderr).toContain('sends no values of any region to mars')
  const listed = await runCommand(
    ['region', 'list', '-o', 'json', '-a', `127.0.0.1:${PORTS.eu}`, ...PATIENT_COMMAND],
    variablesIn('eu'),
  )
  expect(listed.stdout).toContain('"sites"')
  expect(listed.stdout).not.toContain('"_')
  expect(await sync.stop()).toBe(0)
  expect(sync.output()).toMatch(/stopped\n$/)
})

it("the guide's examples for warming a new site and for merging conflicting writes both work", async () => {
  const [merging, warming] = examples('ts').filter(({ name }) => name.startsWith('sites: ')) as [
    Example,
    Example,
  ]
  const open = async (name: string, port: number) => {
    const cluster = await startNodeCluster(port, 1, { regions: { sessions: { sites: {} } } })
    const options = { ...PATIENT, nodes: cluster.addresses }
    const [admin, cache] = [await connectAdmin(options), await connect({ ...options, region: 'sessions' })]
    onTestFinished(() => Promise.all([admin.close(), cache.close()]).then(() => cluster.close()))
    return { name, admin, cache, address: cluster.addresses.join() }
  }
  const [eu, us] = await Promise.all([open('eu', 23_130), open('us', 23_140)])
  await eu.cache.set('cart:old', ['rice'])
  await addSite(us, [eu])
  await Promise.all([eu.cache.set('cart:1', ['tea']), us.cache.set('cart:1', ['coffee'])])
  const { sync } = await run<{ sync: Synchronizer }>(merging, { cache: eu.cache, synchronizer })
  await synchronizer(us.cache)
  await expect.poll(() => us.cache.get('cart:1')).toEqual(['coffee', 'tea'])
  await run(warming, { cache: eu.cache, sync, Warmer })
  expect(await us.cache.get('cart:old')).toEqual(['rice'])
})

it('the `site` commands use separate TLS certificates for each site', async () => {
  const secured = async (name: Name) => {
    const authority = await TestAuthority.create(name)
    const folder = new CertificateFolder()
    onTestFinished(() => folder.remove())
    folder.write({ ca: authority.ca, ...(await authority.node()) })
    const { ca } = folder.sources
    return { ca, ...(await startSite(name, { ...folder.sources, clients: 'certificate-or-token' })) }
  }
  const [eu, us] = await Promise.all([secured('eu'), secured('us')])
  const add = [...argsIn('eu', `add us ${US} --as eu --yes`), ...PATIENT_COMMAND]
  const common = { ...variablesIn('eu'), RINGCACHE_CA: eu.ca }
  expect((await runCommand(add, common)).stderr).toMatch(/^site us: .*RINGCACHE_SITE_US_CA/s)
  const own = { ...common, RINGCACHE_SITE_US_CA: us.ca }
  expect(await runCommand(add, own)).toMatchObject({ code: 0 })
  launch([MAIN, ...argsIn('eu', 'sync'), ...PATIENT_COMMAND], own)
  await eu.cache.set('greeting', 'hello')
  await expect.poll(() => us.cache.get('greeting')).toBe('hello')
})

it('two sites recover from a cut link, and from the loss and rebuild of a site', async () => {
  const [eu, us] = await Promise.all([startSite('eu'), startSite('us')])
  await site('eu', `add us ${US} --as eu --yes`)
  await eu.cache.delete('greeting')
  await us.cache.mset([
    ['greeting', 'howdy'],
    ['from-us', 1],
  ])
  startSync('eu')
  const usSync = startSync('us')
  await expect.poll(() => us.cache.has('greeting')).toBe(false)
  await expect.poll(() => eu.cache.has('from-us')).toBe(true)
  expect(await eu.cache.has('greeting')).toBe(false)

  await us.close()
  expect(await usSync.stop()).toBe(0)
  expect(await site('eu', 'status')).toMatchObject({
    code: 4,
    stdout: expect.stringContaining('us cannot be asked'),
  })
  expect(await site('eu', 'remove us --yes')).toMatchObject({ code: 0 })
  expect(await eu.cache.has('from-us')).toBe(false)

  const rebuilt = await startSite('us')
  expect(await site('eu', `add us ${US} --source eu --yes`)).toMatchObject({ code: 0 })
  await eu.cache.set('greeting', 'again')
  await expect.poll(() => rebuilt.cache.get('greeting')).toBe('again')

  await eu.close()
  expect((await site('us', 'promote us')).stdout).toContain('us is the source of sessions')
  expect(await rebuilt.cache.get('greeting')).toBe('again')
})

it('the program in examples/sites starts two sites, merges a conflict, and stops the sites', async () => {
  const ports = { EU_PORT: '23120', EU_HTTP_PORT: '23121', US_PORT: '23122', US_HTTP_PORT: '23123' }
  const example = launch([join(import.meta.dirname, '../../../examples/sites/main.ts')], ports)
  await expect.poll(example.output).toMatch(/ready|cannot start/)
  expect(example.output()).toMatch(/merged value.*coffee.*tea.*a set in eu.*a delete in us/s)
  expect(await example.stop()).toBe(0)
  expect((await runCommand(['status', '-a', '127.0.0.1:23120'])).code).toBe(2)
})
