/** Tests exports and imports against whole clusters on virtual time. */

import { deepStrictEqual } from 'node:assert/strict'
import { afterEach, describe, expect, it } from 'vitest'
import { Exporter, type ExportOptions } from '../../../../src/admin/export/exporter.ts'
import { Importer, type ImportOptions, type RequireRegion } from '../../../../src/admin/export/importer.ts'
import type { Cache } from '../../../../src/client/cache.ts'
import { CacheClient } from '../../../../src/client/cache-client.ts'
import { RegionHandle } from '../../../../src/client/calls/target.ts'
import type { RawValue } from '../../../../src/client/codecs/raw-value.ts'
import { resolveSettings } from '../../../../src/client/options/client-options.ts'
import { RawClientCore } from '../../../../src/client/raw-client.ts'
import type { CacheError } from '../../../../src/kernel/errors.ts'
import { SeededRandom } from '../../../../src/kernel/random.ts'
import { createTestCluster, type TestCluster } from '../../../../src/testing/test-cluster.ts'
import type { RegionMessage } from '../../../../src/wire/services/admin.ts'
import { cacheErrorOf } from '../../../support/clients/failures.ts'

let cluster: TestCluster
afterEach(() => cluster.close())

const regionNamed = (name: string): RegionMessage => ({ name, group: 'default' }) as RegionMessage

async function rawClient(timeout: '30s' | '50ms' = '30s'): Promise<Cache<RawValue>> {
  const host = cluster.clientHost('tool')
  const ports = {
    clock: host,
    scheduler: host,
    random: new SeededRandom(cluster.random.uint32()),
    dialer: cluster.network.dialer(host),
  }
  const nodes = cluster.nodes.map((node) => node.address)
  const core = new RawClientCore(ports, resolveSettings({ nodes, read: 'primary', timeout }))
  return cluster
    .run(core.contact())
    .then(() => new CacheClient<RawValue>(core, new RegionHandle('default', '')))
}

function exporterOf(client: Cache<RawValue>, pieces: string[], more: Partial<ExportOptions> = {}): Exporter {
  const options = {
    cluster: 'test',
    regions: [regionNamed('default')],
    prefix: '',
    perSecond: undefined,
    withMeta: false,
    signal: new AbortController().signal,
    ...more,
  }
  const host = cluster.clientHost('tool')
  return new Exporter(client, { clock: host, scheduler: host }, options, async (text) => {
    pieces.push(text)
  })
}

function importerOf(
  client: Cache<RawValue>,
  more: Partial<ImportOptions> = {},
  require: RequireRegion = async () => true,
): Importer {
  const options = {
    source: 'dump.jsonl',
    overwrite: false,
    dryRun: false,
    skipBadLines: false,
    region: undefined,
    prefix: '',
    into: undefined,
    perSecond: undefined,
    signal: new AbortController().signal,
    ...more,
  }
  const host = cluster.clientHost('tool')
  return new Importer(client, { clock: host, scheduler: host, random: new SeededRandom(1) }, options, require)
}

async function* bytesOf(...texts: string[]): AsyncGenerator<Uint8Array> {
  for (const text of texts) yield Buffer.from(text)
}

async function runImport(importer: Importer, ...texts: string[]): Promise<Importer['counts']> {
  await cluster.run(importer.run(bytesOf(...texts)))
  return importer.counts
}

function failure(promise: Promise<unknown>): Promise<CacheError> {
  return cluster.run(cacheErrorOf(promise))
}

describe('an export', () => {
  it('carries values, expiry times, tags, regions and counters over to another cluster', async () => {
    cluster = await createTestCluster({ nodes: 3, regions: [{ name: 'default' }, { name: 'sessions' }] })
    const cache = await cluster.connect()
    const values = new Map<string, unknown>([
      ['map', new Map([[{ at: new Date(7) }, new Set([1n])]])],
      ['odd', [undefined, Number.NaN, -0]],
      ['bytes', new Float64Array([1, 2])],
      ['looks like a tag', { $date: 'no' }],
      ['large', 'grüße '.repeat(30_000)],
      ['*?[a]\\', 'a key with all signs of patterns'],
    ])
    for (const [key, value] of values) await cluster.run(cache.set(key, value))
    await cluster.run(cache.set('tagged', 1, { tags: ['a', 'b'], ttl: '1h' }))
    await cluster.run(cache.increment('counter', 41))
    await cluster.run(cache.region('sessions').set('s', 'in sessions'))
    const before = await cluster.run(cache.getEntry('tagged'))
    const client = await rawClient()
    const pieces: string[] = []
    const regions = [regionNamed('default'), regionNamed('sessions')]
    await cluster.run(exporterOf(client, pieces, { regions }).run())
    const text = pieces.join('')
    expect(text.trim().split('\n')).toHaveLength(values.size + 3 + 2)
    cluster.close()

    cluster = await createTestCluster({
      nodes: 5,
      seed: 2,
      regions: [{ name: 'default' }, { name: 'sessions' }],
    })
    const other = await cluster.connect()
    const counts = await runImport(importerOf(await rawClient()), text)
    expect(counts).toMatchObject({ stored: values.size + 3, kept: 0, badLines: 0, isCutOff: false })
    for (const [key, value] of values) deepStrictEqual(await cluster.run(other.get(key)), value)
    expect(await cluster.run(other.increment('counter'))).toBe(42)
    expect(await cluster.run(other.region('sessions').get('s'))).toBe('in sessions')
    const after = await cluster.run(other.getEntry('tagged'))
    expect(after?.tags).toEqual(before?.tags)
    const expiresAt = before?.expiresAt as number
    // Allow the expiry times to differ slightly, because the imported entry takes a few milliseconds to reach the node.
    expect(Math.abs((after?.expiresAt as number) - expiresAt)).toBeLessThan(100)
    expect(await cluster.run(other.ttl('map'))).toBe(Number.POSITIVE_INFINITY)
  })

  it('contains each key exactly once even while partitions move and a node dies', async () => {
    cluster = await createTestCluster({ nodes: 4, seed: 5 })
    const cache = await cluster.connect()
    const keys = Array.from({ length: 400 }, (_, i) => `key:${i}`)
    await cluster.run(cache.mset(keys.map((key, i) => [key, i] as const)))
    const pieces: string[] = []
    const exporter = exporterOf(await rawClient(), pieces, { perSecond: 40 })
    const running = exporter.run()
    cluster.startNode(cluster.addNode())
    await cluster.waitFor(() => exporter.counts.entries > 100)
    cluster.killNode(cluster.nodes[1] as never)
    await cluster.run(running)
    const written = pieces
      .join('')
      .trim()
      .split('\n')
      .slice(1, -1)
      .map((line) => (JSON.parse(line) as { key: string }).key)
    expect(written.sort()).toEqual([...keys].sort())
  })

  it('does not treat * in its key prefix as a wildcard, and omits expired entries', async () => {
    cluster = await createTestCluster({ nodes: 1 })
    const cache = await cluster.connect()
    await cluster.run(cache.mset({ 'a*b:1': 1, 'axb:1': 2, 'a*b:2': 3 }))
    await cluster.run(cache.set('a*b:3', 4, { ttl: 100 }))
    await cluster.run(cluster.time.advance(200))
    const pieces: string[] = []
    const exporter = exporterOf(await rawClient(), pieces, { prefix: 'a*b:', withMeta: true })
    await cluster.run(exporter.run())
    expect(exporter.counts.entries).toBe(2)
    expect(pieces.join('')).toMatch(/"version":\[\d+,\d+\],"createdAt":"/)
  })

  it('respects its rate limit, and ends at once when it is aborted', async () => {
    cluster = await createTestCluster({ nodes: 1 })
    const cache = await cluster.connect()
    await cluster.run(cache.mset(Array.from({ length: 100 }, (_, i) => [`key:${i}`, i] as const)))
    const client = await rawClient()
    const startMs = cluster.time.monotonicMs()
    await cluster.run(exporterOf(client, [], { perSecond: 20 }).run())
    expect(cluster.time.monotonicMs() - startMs).toBeGreaterThan(3500)
    const stop = new AbortController()
    const running = failure(exporterOf(client, [], { perSecond: 1, signal: stop.signal }).run())
    stop.abort()
    const stoppedMs = cluster.time.monotonicMs()
    expect((await running).code).toBe('ABORTED')
    expect(cluster.time.monotonicMs() - stoppedMs).toBeLessThan(100)
  })

  it('stops reading entries while its output is blocked', async () => {
    cluster = await createTestCluster({ nodes: 1 })
    const cache = await cluster.connect()
    for (let i = 0; i < 60; i++) await cluster.run(cache.set(`key:${i}`, String(i).repeat(40_000)))
    const client = await rawClient()
    let release = (): void => {}
    const exporter = new Exporter(
      client,
      { clock: cluster.clientHost('tool'), scheduler: cluster.clientHost('tool') },
      {
        cluster: 'test',
        regions: [regionNamed('default')],
        prefix: '',
        perSecond: undefined,
        withMeta: false,
        signal: new AbortController().signal,
      },
      () =>
        new Promise((resolve) => {
          release = resolve
        }),
    )
    const running = exporter.run()
    await cluster.run(cluster.time.advance(5000))
    expect(exporter.counts.entries).toBeLessThan(5)
    const done = running.then(() => true)
    const step = async (): Promise<void> => {
      release()
      await cluster.time.advance(10)
    }
    for (let i = 0; i < 200; i++) await cluster.run(step())
    expect(await cluster.run(done)).toBe(true)
    expect(exporter.counts.entries).toBe(60)
  })
})

describe('an import', () => {
  const three =
    '{"key":"a","value":1}\n{"region":"default","key":"b","value":2,"ttl":"1h"}\n{"key":"c","value":3,"expiresAt":1700000000000}\n'

  it('lets a touch restart the "ttl" of a line, or that of the region if the line has only "expiresAt"', async () => {
    cluster = await createTestCluster({ nodes: 1, regions: [{ name: 'default', ttl: '30m' }] })
    const cache = await cluster.connect()
    const expiresAt = Math.round(cluster.time.wallMs()) + 60_000
    const lines = `{"key":"a","value":1,"ttl":"5m"}\n{"key":"b","value":2,"expiresAt":${expiresAt}}\n`
    await runImport(importerOf(await rawClient()), lines)
    const minutesAfterTouch = async (key: string): Promise<number> => {
      await cluster.run(cache.touch(key))
      return Math.round(((await cluster.run(cache.ttl(key))) as number) / 60_000)
    }
    expect([await minutesAfterTouch('a'), await minutesAfterTouch('b')]).toEqual([5, 30])
  })

  it('keeps existing entries unless overwrite is set, and skips expired entries', async () => {
    cluster = await createTestCluster({ nodes: 3 })
    const cache = await cluster.connect()
    await cluster.run(cache.set('a', 'here'))
    const client = await rawClient()
    expect(await runImport(importerOf(client, { dryRun: true }), three)).toMatchObject({ stored: 1, kept: 1 })
    expect(await cluster.run(cache.has('b'))).toBe(false)
    expect(await runImport(importerOf(client), three)).toMatchObject({
      lines: 3,
      stored: 1,
      kept: 1,
      expired: 1,
    })
    expect(await cluster.run(cache.mget(['a', 'b', 'c']))).toEqual(['here', 2, undefined])
    expect(await runImport(importerOf(client, { overwrite: true }), three)).toMatchObject({
      stored: 2,
      kept: 0,
    })
    expect(await cluster.run(cache.get('a'))).toBe(1)
  })

  it('stores the last of several lines for the same key, even if an earlier write is slower', async () => {
    cluster = await createTestCluster({ nodes: 3 })
    const cache = await cluster.connect()
    const large = JSON.stringify('x'.repeat(500_000))
    const text = `{"key":"a","value":${large}}\n{"key":"a","value":2}\n`
    await runImport(importerOf(await rawClient(), { overwrite: true }), text)
    expect(await cluster.run(cache.get('a'))).toBe(2)
  })

  it('stops at an invalid line, reports the line number, and keeps the entries before that line', async () => {
    cluster = await createTestCluster({ nodes: 1 })
    const cache = await cluster.connect()
    const text = '{"key":"a","value":1}\n\n{"key":"b","valu":1}\n{"key":"c","value":1}\n'
    const error = await failure(importerOf(await rawClient()).run(bytesOf(text)))
    expect(error.message).toMatch(/^dump\.jsonl:3: "valu" is not a property of an entry; .* --skip-bad-lines/)
    expect(await cluster.run(cache.mget(['a', 'b', 'c']))).toEqual([1, undefined, undefined])
    const counts = await runImport(importerOf(await rawClient(), { skipBadLines: true }), text)
    expect(counts).toMatchObject({ stored: 1, kept: 1, badLines: 1 })
    expect(counts.problems).toHaveLength(1)
  })

  it('reports the line number when the key on that line is too long', async () => {
    cluster = await createTestCluster({ nodes: 1 })
    const text = `{"key":"a","value":1}\n{"key":"${'k'.repeat(2000)}","value":1}\n`
    const error = await failure(importerOf(await rawClient()).run(bytesOf(text)))
    expect(error.message).toMatch(/^dump\.jsonl:2: the key .* 1024 bytes/)
    const counts = await runImport(importerOf(await rawClient(), { skipBadLines: true }), text)
    expect(counts).toMatchObject({ kept: 1, badLines: 1 })
  })

  it('reports a file without an end marker as truncated', async () => {
    cluster = await createTestCluster({ nodes: 1 })
    const head = '{"ringcache":"export","format":1,"regions":[]}\n'
    const client = await rawClient()
    const cut = await runImport(importerOf(client, { overwrite: true }), head, three)
    expect(cut.isCutOff).toBe(true)
    const end = '{"ringcache":"end","entries":3}\n'
    const whole = await runImport(importerOf(client, { overwrite: true }), head, three, end)
    expect(whole.isCutOff).toBe(false)
  })

  it('accepts sorted, concatenated or filtered export files, and still detects truncated files', async () => {
    cluster = await createTestCluster({ nodes: 1 })
    const lines = ['{"ringcache":"export","format":1,"regions":[]}', ...three.trim().split('\n')]
    lines.push('{"ringcache":"end","entries":3}')
    const client = await rawClient()
    const all = (...more: string[]): string => `${more.join('\r\n')}\r\n`
    const files: readonly (readonly [string, boolean])[] = [
      [all(...[...lines].sort()), false],
      [all(...[...lines].sort().reverse()), false],
      [all(...lines, ...lines), false],
      [all(...lines, `\ufeff${lines[0]}`, ...lines.slice(1)), false],
      [all(...lines.slice(0, 4), ...lines), true],
      [all(...lines, ...lines.slice(0, 4)), true],
      [all(...lines.filter((line) => line.includes('"key"'))), false],
    ]
    for (const [text, isCutOff] of files) {
      const counts = await runImport(importerOf(client, { dryRun: true, overwrite: true }), text)
      expect({ isCutOff: counts.isCutOff, bad: counts.badLines }).toEqual({ isCutOff, bad: 0 })
      expect(counts.stored).toBeGreaterThanOrEqual(2)
    }
  })

  it('picks up the settings of a region even if the header line comes after the entries of that region', async () => {
    cluster = await createTestCluster({ nodes: 1, regions: [{ name: 'default' }, { name: 'sessions' }] })
    const asked: unknown[] = []
    const require: RequireRegion = async (name, exported) => {
      asked.push([name, exported?.ttlMs])
      return true
    }
    const entry = '{"region":"sessions","key":"a","value":1}\n'
    const head =
      '{"ringcache":"export","format":1,"regions":[{"name":"sessions","ttlMs":5},{"name":"other"}]}\n'
    await runImport(importerOf(await rawClient(), {}, require), entry, entry, head, head, entry)
    expect(asked).toEqual([
      ['sessions', undefined],
      ['sessions', 5],
    ])
  })

  it('applies its prefix and region filters, and checks only once that each target region exists', async () => {
    cluster = await createTestCluster({ nodes: 1, regions: [{ name: 'default' }, { name: 'other' }] })
    const cache = await cluster.connect()
    const asked: string[] = []
    const require: RequireRegion = async (name) => {
      asked.push(name)
      return true
    }
    const text = '{"key":"x:1","value":1}\n{"region":"gone","key":"x:2","value":2}\n{"key":"y","value":3}\n'
    const client = await rawClient()
    const into = await runImport(importerOf(client, { into: 'other', prefix: 'x:' }, require), text)
    expect([into.stored, into.filtered, asked]).toEqual([2, 1, ['other']])
    expect(await cluster.run(cache.region('other').mget(['x:1', 'x:2']))).toEqual([1, 2])
    const only = await runImport(importerOf(client, { region: 'default' }, require), text)
    expect([only.stored, only.filtered, asked]).toEqual([2, 1, ['other', 'default']])
  })

  it('pauses between retries, and reports the line number if the cluster stays unavailable', async () => {
    cluster = await createTestCluster({ nodes: 1 })
    const importer = importerOf(await rawClient('50ms'))
    cluster.killNode(cluster.nodes[0] as never)
    const begunMs = cluster.time.monotonicMs()
    const { message } = await failure(importer.run(bytesOf('{"key":"a","value":1}\n')))
    expect(message).toContain('dump.jsonl:1')
    expect(cluster.time.monotonicMs() - begunMs).toBeGreaterThan(750)
  })

  it('stores all entries even if a node dies during the import', async () => {
    cluster = await createTestCluster({ nodes: 3, seed: 3 })
    const cache = await cluster.connect()
    const lines = Array.from({ length: 600 }, (_, i) => `{"key":"key:${i}","value":${i}}\n`)
    const importer = importerOf(await rawClient(), { perSecond: 200 })
    const running = importer.run(bytesOf(...lines))
    await cluster.waitFor(() => importer.counts.stored > 100)
    cluster.killNode(cluster.nodes[0] as never)
    await cluster.run(running)
    expect(importer.counts.stored + importer.counts.kept).toBe(600)
    const values = await cluster.run(cache.mget(lines.map((_, i) => `key:${i}`)))
    expect(values).toEqual(lines.map((_, i) => i))
  })

  it('ends at once when it is aborted', async () => {
    cluster = await createTestCluster({ nodes: 1 })
    const stop = new AbortController()
    const importer = importerOf(await rawClient(), { perSecond: 1, signal: stop.signal })
    const running = failure(importer.run(bytesOf(three, three, three)))
    stop.abort()
    expect((await running).code).toBe('ABORTED')
  })
})
