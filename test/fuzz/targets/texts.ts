/** Fuzz targets for the parsers of text that comes from people, applications and other programs. */

import { readFileSync } from 'node:fs'
import { parsePlace } from '../../../src/backup/backup-location.ts'
import { decodeCursor, encodeCursor } from '../../../src/client/watches/cursor.ts'
import { parseClusterConfig } from '../../../src/config/load.ts'
import { parseSchedule } from '../../../src/jobs/schedule.ts'
import { parseAddress } from '../../../src/kernel/address.ts'
import { parseBytes, parseDurationMs } from '../../../src/kernel/units.ts'
import { decodeHandle, encodeHandle } from '../../../src/node/gateway/lock-calls.ts'
import { bytesOfText, type Target, target, textOfBytes } from '../target.ts'
import { exportedLines } from './lines.ts'

interface TextTarget<Meaning> extends Omit<Target<Meaning>, 'samples' | 'read' | 'write'> {
  readonly texts: readonly string[]
  readText(text: string): Meaning
  writeText?(meaning: Meaning): string | undefined
}

function text<Meaning>({ texts, readText, writeText, ...rest }: TextTarget<Meaning>): Target {
  return target<Meaning>({
    ...rest,
    samples: () => texts.map(bytesOfText),
    read: (input) => readText(textOfBytes(input)),
    ...(writeText === undefined
      ? {}
      : {
          write: (meaning: Meaning) => {
            const written = writeText(meaning)
            return written === undefined ? undefined : bytesOfText(written)
          },
        }),
  })
}

const scope = { clusterId: '00112233445566778899aabbccddeeff', regionId: 3 }
const cursor = text({
  name: 'cursors of watches',
  texts: [
    encodeCursor(
      scope,
      [1, 300].map((partition) => ({ partition, epoch: 2, next: 900, record: 0 })),
    ),
  ],
  refusals: ['INVALID_ARGUMENT'],
  readText: (given) => decodeCursor(given, scope),
  writeText: (positions) => encodeCursor(scope, positions),
})

const lockHandle = text({
  name: 'handles of locks',
  texts: ['AXIBawECAwQFBgcICawCBWQ'],
  refusals: ['INVALID_ARGUMENT'],
  readText: decodeHandle,
  writeText: encodeHandle,
})

const surroundings = { variables: { NAME: 'shop' }, home: '/data', memoryBytes: 2 ** 36 }
const configuration = text({
  name: 'cluster.yaml',
  texts: [
    readFileSync(new URL('../../../cluster.yaml', import.meta.url), 'utf8'),
    'name: shop\nnodes: [{ id: a, address: "127.0.0.1:7401" }, { id: b, address: "[::1]:7402", weight: 2 }]\nlimits: { value: 2mb }\nregions: { small: { size: 1mb, ttl: 5m, policy: fifo } }\n',
    'nodes:\n  - id: a\n    address: 127.0.0.1:7401\nbackup: { schedule: "0 3 * * *", storage: { type: directory, path: /b } }\nmaintenance: { tasks: [{ type: cleanup, olderThan: 1d }] }\n',
  ],
  words: [
    '\n',
    '  ',
    '- ',
    ': ',
    '&a ',
    '*a',
    '<<: *a',
    '!!binary ',
    '|\n',
    '{',
    '}',
    '[',
    ']',
    '"',
    "'",
    '${',
    '#',
    'null',
    '1e999',
    '0x10',
    '~',
    'none',
    '\t',
  ],
  refusals: ['CONFIGURATION'],
  readText: (given) => {
    parseClusterConfig(given, 'cluster.yaml', surroundings)
  },
})

const schedules = text({
  name: 'schedules',
  texts: [
    '0 3 * * *',
    '*/5 * * * *',
    '0 0 29 2 *',
    '30 4 1,15 * 5',
    '@daily',
    '0 0 0 L * *',
    '15 2 * * 1#2',
    '0 9-17/2 * jan-mar mon-fri',
  ],
  words: ['*', '*/', ',', '-', '#', 'L', 'W', '?', ' ', '59', '60', '31', '30', '0', 'feb', 'sun', '@', '/'],
  refusals: ['INVALID_ARGUMENT'],
  readText: (given) => parseSchedule(given).next(1_700_000_000_000),
})

const addresses = text({
  name: 'addresses',
  texts: ['127.0.0.1:7401', 'cache-1.example.com:7401', '[::1]:7401', '[2001:db8::1]:65535'],
  words: ['.', ':', '[', ']', '-', '0', '65536', '::', 'a.'],
  refusals: [],
  readText: parseAddress,
  writeText: (address) =>
    address === undefined
      ? undefined
      : `${address.host.includes(':') ? `[${address.host}]` : address.host}:${address.port}`,
})

const durations = text({
  name: 'durations',
  texts: ['250ms', '30s', '1.5h', '7d'],
  words: ['.', '9', 'ms', 's', 'd', ' ', 'e', '-'],
  refusals: ['INVALID_ARGUMENT'],
  readText: (given) => parseDurationMs(given),
})

const sizes = text({
  name: 'sizes',
  texts: ['512kb', '64mb', '1.5gb', '7b'],
  words: ['.', '9', 'kb', 'GB', ' ', '-'],
  refusals: ['INVALID_ARGUMENT'],
  readText: (given) => parseBytes(given),
  writeText: (bytes) => `${bytes}b`,
})

const places = text({
  name: 'places of backups',
  texts: ['/backups', 's3://bucket/prefix?endpoint=http://127.0.0.1:9000&region=eu-west-1'],
  words: ['/', '?', '&', '=', '%', '@', 's3://', 'endpoint=', '\0'],
  refusals: ['INVALID_ARGUMENT'],
  readText: parsePlace,
})

export const textTargets: readonly Target[] = [
  cursor,
  lockHandle,
  configuration,
  schedules,
  addresses,
  durations,
  sizes,
  places,
  exportedLines,
]
