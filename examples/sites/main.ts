/**
 * Starts two sites on this machine, links them, and shows a set, a delete and a conflict (docs/guide/sites.md):
 *
 *   npm run sites
 *
 * Both run until Ctrl-C. EU_PORT, US_PORT, EU_HTTP_PORT and US_HTTP_PORT choose other ports.
 */

import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual, promisify } from 'node:util'
import { type Cache, connect } from 'ringcache'
import { synchronizer } from 'ringcache/sites'

const { EU_PORT = '7411', US_PORT = '7421', EU_HTTP_PORT = '7511' } = process.env
const ROOT = join(import.meta.dirname, '../..')
const WAIT_MS_MAX = 60_000

const stop = new AbortController()
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => stop.abort())
const stopped = once(stop.signal, 'abort')
const clients: Cache<string[]>[] = []

try {
  await ringcache('eu', 'up', '--detach')
  await ringcache('us', 'up', '--detach')
  await ringcache('eu', 'site', 'add', 'us', `127.0.0.1:${US_PORT}`, '--yes')
  await demonstrate(await open(EU_PORT), await open(US_PORT))
  console.log(`
ready: eu is at 127.0.0.1:${EU_PORT}, and us at 127.0.0.1:${US_PORT}
  npx ringcache key set greeting hello --text --region sessions -a 127.0.0.1:${EU_PORT}
  npx ringcache key get greeting --region sessions -a 127.0.0.1:${US_PORT}
  npx ringcache site status -a 127.0.0.1:${EU_PORT}
  dashboard: http://127.0.0.1:${EU_HTTP_PORT}/
  stop: Ctrl-C`)
  await stopped
} catch (error) {
  if (!stop.signal.aborted) {
    console.error(`The sites cannot start: ${(error as Error).message}`)
    process.exitCode = 1
  }
} finally {
  await Promise.all(clients.map((client) => client.close()))
  await Promise.all([ringcache('eu', 'down'), ringcache('us', 'down')])
}

async function demonstrate(eu: Cache<string[]>, us: Cache<string[]>): Promise<void> {
  // These two writes conflict, because no synchronizer runs yet and neither site sees the other site's write.
  await eu.set('cart:1', ['tea'])
  await us.set('cart:1', ['coffee'])
  for (const site of [eu, us]) {
    const sync = await synchronizer(site)
    sync.on('conflict', (key, versions) =>
      sync.resolveConflict(key, versions.flatMap(({ value }) => value).sort(), versions),
    )
  }
  await arrival(us, 'cart:1', ['coffee', 'tea'])
  console.log('both sites set cart:1, and both now hold the merged value', await us.get('cart:1'))

  await eu.set('cart:2', ['milk'])
  console.log(`a set in eu reached us after ${await arrival(us, 'cart:2', ['milk'])} ms`)
  await us.delete('cart:2')
  console.log(`a delete in us reached eu after ${await arrival(eu, 'cart:2', undefined)} ms`)
}

async function open(port: string): Promise<Cache<string[]>> {
  const client = await connect<string[]>({ nodes: [`127.0.0.1:${port}`], region: 'sessions', timeout: '30s' })
  clients.push(client)
  return client
}

/** Waits until the key has the given value in this site, and returns the elapsed milliseconds. */
async function arrival(site: Cache<string[]>, key: string, value: string[] | undefined): Promise<number> {
  const startMs = performance.now()
  while (!isDeepStrictEqual(await site.get(key), value)) {
    if (performance.now() - startMs > WAIT_MS_MAX) throw new Error(`${key} has not arrived`)
    await sleep(1, undefined, { signal: stop.signal })
  }
  return Math.round(performance.now() - startMs)
}

async function ringcache(site: string, ...args: string[]): Promise<void> {
  const all = [...args, '-c', `examples/sites/${site}/cluster.yaml`]
  console.log(`$ ringcache ${all.join(' ')}`)
  await promisify(execFile)(process.execPath, ['dist/cli/main.js', ...all], { cwd: ROOT })
}
