/** Tests backups on S3-compatible servers that differ in the details of the protocol. */

import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { S3Store, type S3StoreOptions } from '../../src/adapters/backup/s3-store.ts'
import { systemClock } from '../../src/adapters/system/clock.ts'
import { systemScheduler } from '../../src/adapters/system/scheduler.ts'
import { BackupReader } from '../../src/backup/backup-reader.ts'
import { RestoreRun } from '../../src/backup/restore-run.ts'
import { ValueCodec } from '../../src/client/codecs/value-codec.ts'
import { WorkScheduler } from '../../src/kernel/timing/work-scheduler.ts'
import { immediateCompression } from '../../src/snapshot/compression.ts'
import { Pace } from '../../src/snapshot/pace.ts'
import { isolateAws, routeAwsTo, writeAwsFile } from '../support/backup/aws-environment.ts'
import { readGolden } from '../unit/golden/golden-file.ts'
import { randomChunks } from './backup-store.contract.ts'
import { type ManyDeletes, MemoryS3 } from './memory-s3.ts'

const MIB = 1024 * 1024
const closings: (() => Promise<void>)[] = []

beforeEach(() => isolateAws('key', 'secret'))
afterEach(async () => {
  for (const close of closings.splice(0).reverse()) await close()
})

async function open(
  manyDeletes: ManyDeletes = 'taken',
  options: Partial<S3StoreOptions> = {},
): Promise<{ server: MemoryS3; store: S3Store }> {
  const server = new MemoryS3(manyDeletes)
  const endpoint = await server.listen()
  closings.push(() => server.close())
  routeAwsTo(endpoint)
  const store = await S3Store.open({ bucket: 'b', prefix: 'day', endpoint, attempts: 2, ...options })
  closings.push(() => store.close())
  return { server, store }
}

const deletes = ({ requests }: MemoryS3): number =>
  requests.filter(({ what }) => /^DELETE|delete$/.test(what)).length

describe.each(['taken', 'wants-md5', 'not-implemented'] as const)(
  'with a server whose handling of multi-object deletes is "%s"',
  (many) => {
    it('the S3 store removes objects', async () => {
      const { server, store } = await open(many)
      const names = Array.from({ length: 20 }, (_, i) => `x/${i}`)
      for (const name of [...names, 'stays']) await store.put(name, randomChunks(1))
      await store.delete([...names, 'never/was'])
      expect([...server.objects.keys()]).toEqual(['day/stays'])
    })

    it('the S3 store removes the objects that it can, and fails with an error about the rest', async () => {
      const { server, store } = await open(many)
      for (const name of ['a', 'b', 'c', 'd']) await store.put(name, randomChunks(1))
      server.locked.add('day/b').add('day/c')
      await expect(store.delete(['a', 'b', 'c', 'd'])).rejects.toMatchObject({
        code: 'PERMISSION_DENIED',
        message: expect.stringMatching(/^2 of 4 objects could not be removed .* such as (day\/)?b: /),
      })
      expect([...server.objects.keys()]).toEqual(['day/b', 'day/c'])
    })
  },
)

it('the S3 store remembers that a server does not support multi-object deletes', async () => {
  const { server, store } = await open('not-implemented')
  await store.delete(['a'])
  expect(deletes(server)).toBe(2)
  await store.delete(['b'])
  expect(deletes(server)).toBe(3)
})

it('the S3 store removes several objects with one request on a server that requires Content-MD5', async () => {
  const { server, store } = await open('wants-md5')
  await store.delete(['a', 'b', 'c'])
  expect(deletes(server)).toBe(1)
})

it('a restore recovers every entry of a backup that an earlier release wrote with the AWS SDK', async () => {
  const { server, store } = await open('taken', { prefix: 'daily' })
  for (const [name, bytes] of readGolden('released-backup.txt'))
    server.objects.set(name, Buffer.from(bytes, 'hex'))
  const pace = new Pace(new WorkScheduler(systemClock, systemScheduler))
  const reader = await BackupReader.open('monday', { store, compression: immediateCompression, pace })
  const values = new ValueCodec({ serializer: 'msgpack', compressFromBytes: 1024, rawBytesMax: MIB })
  const found = new Map<string, unknown>()
  const spec = { name: 'monday', place: '', regions: [], prefix: '', mode: 'absent' } as const
  const report = await new RestoreRun(
    { ...spec, dryRun: false, skipDamaged: false, bytesPerSecond: 0 },
    reader,
    {
      losses: () => 0,
      security: {} as never,
      regions: () => reader.manifest.regions,
      createRegion: () => Promise.reject(new Error('all regions are there')),
      write: async (region, { key, codec, value, tags }) => {
        found.set(`${region}/${Buffer.from(key)}`, [values.decode(codec, value, 0, value.length), ...tags])
        return 'written'
      },
    },
    systemClock,
  ).run()
  expect(report).toMatchObject({ written: 16, damaged: [], refusals: [] })
  const sessions = Array.from({ length: 10 }, (_, user) => [
    `sessions/session:${user}`,
    [{ user, roles: ['x'] }],
  ])
  expect(Object.fromEntries(found)).toEqual({
    'default/text': ['déjà vu', 'a', 'b'],
    'default/date': [new Date(5)],
    'default/map': [new Map([[1, { a: [true, null] }]])],
    'default/bytes': [Buffer.from([0, 255, 1])],
    'default/large': ['large '.repeat(20_000)],
    'default/visits': [42],
    ...Object.fromEntries(sessions),
  })
})

describe('the AWS region', () => {
  const regionFor = async (options: Partial<S3StoreOptions> = {}): Promise<string | undefined> => {
    const { server } = await open('taken', options)
    return server.requests[0]?.region
  }
  const profiles = `[default]
region = eu-west-1 # of most
s3 =
  region = none
[profile other]
output = json
region=ap-south-1
`

  it('comes from the options, the environment or the profile, in that order, and defaults to us-east-1', async () => {
    const keys = 'aws_access_key_id = key\naws_secret_access_key = secret\n'
    writeAwsFile('credentials', `[other]\n${keys}`)
    expect(await regionFor()).toBe('us-east-1')
    writeAwsFile('config', profiles)
    expect(await regionFor()).toBe('eu-west-1')
    vi.stubEnv('AWS_PROFILE', 'other')
    expect(await regionFor()).toBe('ap-south-1')
    vi.stubEnv('AWS_CONFIG_FILE', writeAwsFile('elsewhere', ''))
    expect(await regionFor()).toBe('us-east-1')
    vi.stubEnv('AWS_DEFAULT_REGION', 'eu-north-1')
    expect(await regionFor()).toBe('eu-north-1')
    vi.stubEnv('AWS_REGION', 'eu-central-1')
    expect(await regionFor()).toBe('eu-central-1')
    expect(await regionFor({ region: 'us-west-2' })).toBe('us-west-2')
  })
})
