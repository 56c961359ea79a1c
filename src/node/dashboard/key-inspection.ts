/** Reads one entry for the key inspector, and shows the start of its value. */

import { inspect } from 'node:util'
import type { RawValue } from '../../client/codecs/raw-value.ts'
import { rawBytesOf, ValueCodec } from '../../client/codecs/value-codec.ts'
import { toCacheError } from '../../kernel/errors.ts'
import { sizeText } from '../../kernel/text/figures.ts'
import { shortened } from '../../kernel/text/one-line.ts'
import { groupOf, locate, type RegionRecord, type Topology } from '../../topology/topology.ts'
import { Codec } from '../../wire/operations.ts'
import type { InspectedKey } from '../../wire/services/dashboard.ts'
import type { GatewayClient } from '../gateway/gateway-client.ts'

const PREVIEW_LENGTH_MAX = 8_000
/** Decoding a larger value would hold up the node. */
const DECODED_BYTES_MAX = 256 * 1024
const ENCODINGS = ['bytes', 'msgpack', 'json', 'text', 'counter', 'custom', 'encrypted'] as const

/** @param client has the caller's identity, so the key's primary decides whether the caller may read the key */
export async function inspectKey(
  client: GatewayClient,
  topology: Topology,
  region: RegionRecord,
  key: string,
): Promise<InspectedKey> {
  const entry = await (await client.region(region.name)).getEntry(key, { allowStale: true })
  const bytes = Buffer.from(key)
  const group = groupOf(topology, region)
  const partition = locate(group, region.regionId, bytes, 0, bytes.length)
  return {
    region: region.name,
    key,
    partition: partition - group.firstPartition,
    copies: topology.partitions[partition]?.inSync.map((node) => topology.nodes[node]?.nodeId ?? '') ?? [],
    entry: entry && {
      bytes: entry.value.bytes.length,
      encoding: encodingOf(entry.value),
      version: `${entry.version.partitionEpoch}.${entry.version.sequence}`,
      createdMs: entry.createdAt,
      expiresMs: entry.expiresAt,
      isStale: entry.stale,
      tags: entry.tags,
      preview: previewOf(entry.value),
    },
  }
}

function encodingOf({ codec }: RawValue): string {
  const name = ENCODINGS.find((one) => Codec[one] === (codec & Codec.mask)) ?? 'unknown'
  return codec & Codec.lz4 ? `${name}, compressed` : name
}

function previewOf({ codec, bytes }: RawValue): string {
  if (codec === Codec.encrypted) return 'The value is encrypted. Nodes do not have its key.'
  if ((codec & Codec.mask) === Codec.custom)
    return 'The value has a schema or a serializer of the application.'
  try {
    const uncompressedSize = rawBytesOf({ codec, bytes, start: 0, end: bytes.length })
    if (uncompressedSize > DECODED_BYTES_MAX)
      return `With ${sizeText(uncompressedSize)} the value is too large to show. Use: ringcache key get`
    const valueCodec = new ValueCodec({
      serializer: 'msgpack',
      compressFromBytes: Infinity,
      rawBytesMax: DECODED_BYTES_MAX,
    })
    const value = valueCodec.decode(codec, bytes, 0, bytes.length)
    const text = typeof value === 'string' ? value : inspect(value, { depth: 6, customInspect: false })
    return shortened(text, PREVIEW_LENGTH_MAX)
  } catch (error) {
    return `The value cannot be shown: ${toCacheError(error).message}`
  }
}
