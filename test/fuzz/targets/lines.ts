/**
 * The fuzz target for the lines of an export file. A parsed entry must stay the same when it is written and parsed
 * again.
 */

import { type EntryLine, EntryLines } from '../../../src/admin/export/entry-line.ts'
import { RawValue } from '../../../src/client/codecs/raw-value.ts'
import { bytesOfText, type Target, target, textOfBytes } from '../target.ts'
import { golden } from './golden.ts'

const NOW_MS = 1_704_067_200_000
const lines = new EntryLines()

function textOf({ region = 'default', key, value, expiresAtMs, tags }: EntryLine): string {
  const version = { partitionEpoch: 1, sequence: 1 }
  const times = { createdAt: 0, expiresAt: expiresAtMs, ttlRemaining: undefined, stale: false }
  return lines.write(region, key, { value, version, valueVersion: version, tags, ...times }, false)
}

export const exportedLines: Target = target({
  name: 'lines of exports',
  samples: () => [
    ...golden('values.txt', 'line of'),
    ...[
      '{"ringcache":"export","format":1,"cluster":"shop","exportedAt":"2026-01-31T12:00:00.000Z","regions":[{"name":"default"}]}',
      '{"ringcache":"end","entries":1}',
      '{"key":"user:1","value":{"$map":[["a",{"$date":"2026-01-31T12:00:00Z"}]]},"ttl":"5m","tags":["a","b"]}',
      '{"key":"k","value":1,"expiresAt":"2026-01-31 13:00+01:00"}',
    ].map(bytesOfText),
  ],
  words: [
    ...[
      '{',
      '}',
      '[',
      ']',
      ',',
      ':',
      '"',
      '\\u0000',
      '\\ud800',
      '$',
      'null',
      '-0',
      '1e400',
      '12345678901234567890',
    ],
    ...['{"$map":[[', '{"$set":[', '"form":"json",', '"form":"counter",', '"stored":'],
  ],
  refusals: ['SERIALIZATION', 'UNSUPPORTED', 'INVALID_ARGUMENT'],
  read: (input) => {
    const line = lines.read(textOfBytes(input), NOW_MS)
    if (line.kind !== 'entry') return line
    const { codec, bytes } = line.value
    const value = new RawValue(codec, new Uint8Array(bytes))
    // An export gives every expiry as a point in time, also if the line that was read gave it as a time to live.
    const { hasTtl: _, ...entry } = line
    return { ...entry, value, region: line.region ?? 'default' }
  },
  write: (line) => (line.kind === 'entry' ? bytesOfText(textOf(line)) : undefined),
})
