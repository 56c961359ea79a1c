/**
 * `ringcache key explain`: shows which nodes store a key and why, which version each replica holds, and what may have
 * removed a missing entry.
 */

import { type KeyCopy, type KeyPlacement, placementOf } from '../../../admin/key-placement.ts'
import type { CacheClient } from '../../../client/cache-client.ts'
import type { RawValue } from '../../../client/codecs/raw-value.ts'
import type { Stats } from '../../../client/inspection/stats.ts'
import type { Entry } from '../../../client/operations/entry.ts'
import { toCacheError } from '../../../kernel/errors.ts'
import { typedDuration, typedSize } from '../../../kernel/text/unit-text.ts'
import { Codec } from '../../../wire/operations.ts'
import type { Command } from '../../command.ts'
import { type CacheAccess, countedStats } from '../../connection/cache-access.ts'
import { entriesText, print } from '../../terminal/output.ts'
import { shownText } from '../../terminal/shown-text.ts'
import { namedValues, table } from '../../terminal/table.ts'
import { expiryText, RegionCommand } from './key-options.ts'

interface ReadCopy extends KeyCopy {
  /** The version of the entry on this node, or undefined if the node has no entry or did not answer. */
  readonly version: string | undefined
  /** The reason why this copy could not be read, if any. */
  readonly problem: string | undefined
}

interface Explanation {
  readonly key: string
  readonly placement: KeyPlacement
  readonly entry: Entry<RawValue> | undefined
  /** The reason why the entry could not be read from the primary, if any. */
  readonly problem: string | undefined
  readonly copies: readonly ReadCopy[]
  readonly stats: Stats | undefined
}

/** The time limit for fetching the region's statistics, which are not important enough for a longer wait. */
const STATS_MS = 2000

const CODEC_NAMES: Readonly<Record<number, string>> = {
  [Codec.bytes]: 'bytes',
  [Codec.msgpack]: 'msgpack',
  [Codec.json]: 'json',
  [Codec.text]: 'text',
  [Codec.counter]: 'counter',
  [Codec.custom]: 'custom serializer',
}

export function explainCommand(): Command {
  return new RegionCommand('explain')
    .description(
      'Show which nodes store a key, and why. The output includes the version on each replica, the expiry and the limits of the region.',
    )
    .example('user:1')
    .argument('<key>', 'key to explain')
    .cacheAction(async (access, options, key: string) => {
      const placement = placementOf(access.topology(), options.region, key)
      const explanation = await explain(access, placement, key)
      print(options, jsonOf(explanation), () => textOf(explanation))
    })
}

async function explain(access: CacheAccess, placement: KeyPlacement, key: string): Promise<Explanation> {
  const { client } = access
  const [primary, copies, counted] = await Promise.all([
    // Skip the read if no node may serve the key's partition, because the read would only time out.
    placement.isBlocked
      ? { entry: undefined, problem: 'no node may serve it' }
      : read(() => client.getEntry(key)),
    Promise.all(placement.copies.map((copy) => readCopy(client, copy, key))),
    countedStats(access, STATS_MS).catch(() => undefined),
  ])
  // Use the statistics only if all nodes were counted, because incomplete totals would be misleading.
  const stats = counted?.uncounted.length === 0 ? counted.stats : undefined
  return { key, placement, ...primary, copies, stats }
}

async function readCopy(client: CacheClient<RawValue>, copy: KeyCopy, key: string): Promise<ReadCopy> {
  if (!copy.isUp) return { ...copy, version: undefined, problem: 'the node has failed' }
  if (copy.role === 'learner') return { ...copy, version: undefined, problem: 'being filled' }
  // Read with `allowStale`, so that even a node that has lost contact with the other nodes shows its copy.
  const { entry, problem } = await read(async () =>
    client.inspect(copy.nodeId).getEntry(key, { allowStale: true }),
  )
  return { ...copy, version: entry === undefined ? undefined : versionText(entry), problem }
}

async function read(
  get: () => Promise<Entry<RawValue> | undefined>,
): Promise<Pick<Explanation, 'entry' | 'problem'>> {
  try {
    return { entry: await get(), problem: undefined }
  } catch (error) {
    return { entry: undefined, problem: toCacheError(error).message }
  }
}

function jsonOf({ key, placement, entry, problem, copies, stats }: Explanation): object {
  const { region, group, partition, partitionCount, hashed, isBlocked } = placement
  return {
    region: region.name,
    key,
    entry:
      entry === undefined
        ? null
        : {
            valueBytes: entry.value.bytes.length,
            encoding: encodingOf(entry.value),
            version: [entry.version.partitionEpoch, entry.version.sequence],
            createdAt: new Date(entry.createdAt).toISOString(),
            expiresAt: entry.expiresAt === undefined ? null : new Date(entry.expiresAt).toISOString(),
            ttlMs: entry.ttlRemaining ?? null,
            tags: entry.tags,
            ...(entry.accessControl === undefined ? {} : { roles: entry.accessControl.roles }),
          },
    problem: problem ?? null,
    group,
    partition,
    partitions: partitionCount,
    hashed,
    isBlocked,
    copies: copies.map(({ nodeId, address, role, version, problem: failure }) => ({
      nodeId,
      address,
      role,
      version: version?.split('.').map(Number) ?? null,
      problem: failure ?? null,
    })),
    regionEntries: stats?.entries ?? null,
    regionBytes: stats?.bytes ?? null,
    regionEvictions: stats?.evictions ?? null,
  }
}

function textOf({ key, placement, entry, problem, copies, stats }: Explanation): string {
  const { group, partition, partitionCount, hashed } = placement
  const part = hashed === key ? 'the key' : `${shownText(hashed)}, the part of the key in braces`
  const primary = copies.find(({ role }) => role === 'primary')
  const where = placement.isBlocked
    ? `no node serves this partition: see \`ringcache cluster check\``
    : `${primary?.nodeId} (${primary?.address}), the primary of this partition`
  return [
    namedValues([
      ['key', shownText(key)],
      ...(entry === undefined ? missingEntryRows(problem, stats) : entryRows(entry)),
      ['region', regionText(placement, stats)],
      [
        'partition',
        `${partition} of ${partitionCount} in the group ${group}, by the hash of the region and ${part}`,
      ],
      ['served by', where],
    ]),
    '',
    table(
      ['COPY', 'ROLE', 'ADDRESS', 'VERSION'],
      copies.map((copy) => [
        copy.nodeId,
        copy.role === 'backup' ? 'follower' : copy.role,
        copy.address,
        copy.version ?? copy.problem ?? 'no entry',
      ]),
    ),
  ].join('\n')
}

function entryRows(entry: Entry<RawValue>): [string, string][] {
  const { value, ttlRemaining, expiresAt, createdAt, tags, accessControl } = entry
  const at = expiresAt === undefined ? '' : `, at ${new Date(expiresAt).toISOString()}`
  return [
    ['value', `${typedSize(value.bytes.length)} as ${encodingOf(value)}`],
    ['expiry', `${expiryText(ttlRemaining)}${at}`],
    ['version', `${versionText(entry)}, created at ${new Date(createdAt).toISOString()}`],
    ...(tags.length === 0 ? [] : [['tags', tags.map(shownText).join(', ')] satisfies [string, string]]),
    ...(accessControl === undefined
      ? []
      : [['reserved for', accessControl.roles.map(shownText).join(', ')] satisfies [string, string]]),
  ]
}

function missingEntryRows(problem: string | undefined, stats: Stats | undefined): [string, string][] {
  if (problem !== undefined) return [['entry', `not read: ${problem}`]]
  const evictions = stats?.evictions ?? 0
  const hint =
    evictions === 0 ? '' : `. The region has evicted ${entriesText(evictions)} to stay within its limits`
  return [['entry', `none${hint}`]]
}

function regionText({ region }: KeyPlacement, stats: Stats | undefined): string {
  const { name, sizeBytes, maxEntries, ttlMs, policy } = region
  const limits = [
    ...(sizeBytes === 0 ? [] : [typedSize(sizeBytes)]),
    ...(maxEntries === 0 ? [] : [entriesText(maxEntries)]),
  ]
  return [
    name,
    ...(stats === undefined ? [] : [`has ${entriesText(stats.entries)}`]),
    limits.length === 0 ? 'no limit' : `at most ${limits.join(' and ')} (${policy})`,
    ttlMs === 0 ? 'no default time to live' : `default time to live ${typedDuration(ttlMs)}`,
  ].join('; ')
}

function versionText({ version }: Entry<RawValue>): string {
  return `${version.partitionEpoch}.${version.sequence}`
}

function encodingOf({ codec }: RawValue): string {
  const name = CODEC_NAMES[codec & Codec.mask] ?? `codec ${codec & Codec.mask}`
  return (codec & Codec.lz4) === 0 ? name : `${name}, compressed`
}
