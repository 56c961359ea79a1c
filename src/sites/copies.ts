/** `syncAcrossRegions`: has present entries sent again, a batch at a time, so that no queue overflows. */

import type { Cache } from '../client/cache.ts'
import { KEY_BYTES_ROOM, type RegionHandle, storedKey } from '../client/calls/target.ts'
import { refuseUnknown } from '../client/options/client-options.ts'
import { allAnswers } from '../client/searches/search.ts'
import { CacheError, invalidArgument, toCacheError } from '../kernel/errors.ts'
import { Opcode } from '../wire/operations.ts'
import { COPY_ANSWER, COPY_REQUEST, type CopyAnswer, encode, readAnswer } from '../wire/site-requests.ts'
import type { SiteClient } from './site-client.ts'
import type { SyncOptions, SyncProgress, SyncSelection } from './synchronizer-types.ts'

/** At most 16 MiB of values. Larger ones go one by one. */
const BATCH_KEYS = 256
const DELIVERY_MS = 30_000

/** @param region has the prefix of the application's keys */
export async function sendCopies(
  client: SiteClient,
  cache: Cache<unknown>,
  region: RegionHandle,
  what: SyncSelection,
  options: SyncOptions,
): Promise<SyncProgress> {
  refuseUnknown(options, ['signal', 'onProgress'], 'syncAcrossRegions')
  const { signal, onProgress } = options
  const callOptions = signal === undefined ? {} : { signal }
  const progress = { sent: 0, skipped: 0, bytes: 0 }
  const room = new Uint8Array(KEY_BYTES_ROOM)
  const copy = async (name: string, mayBeLarge: boolean): Promise<CopyAnswer> => {
    const key = Buffer.from(room.subarray(0, storedKey(region, name, room, 0)))
    const request = (): Uint8Array => encode(COPY_REQUEST, { key, mayBeLarge })
    const operation = { opcode: Opcode.copy, at: key.toString(), request, answer: readAnswer(COPY_ANSWER) }
    const answer = await client.ask(operation, { ...callOptions, timeout: DELIVERY_MS }).catch(explain)
    if (answer.outcome === 'absent') progress.skipped++
    else if (answer.outcome === 'sent') {
      progress.sent++
      progress.bytes += answer.bytes
    }
    return answer
  }
  const send = async (keys: readonly string[]): Promise<void> => {
    const answers = await allAnswers(keys.map((key) => copy(key, false)))
    for (const [i, key] of keys.entries()) if (answers[i]?.outcome === 'large') await copy(key, true)
    onProgress?.({ ...progress })
  }
  const batch: string[] = []
  for (const keys of sourcesOf(cache, what, callOptions))
    for await (const key of keys) if (batch.push(key) === BATCH_KEYS) await send(batch.splice(0))
  if (batch.length > 0) await send(batch)
  return progress
}

function sourcesOf(
  cache: Cache<unknown>,
  what: SyncSelection,
  options: { readonly signal?: AbortSignal },
): (Iterable<string> | AsyncIterable<string>)[] {
  if (typeof what === 'string') return [[what]]
  const { keys, pattern }: { keys?: unknown; pattern?: unknown } =
    typeof what === 'object' && what !== null ? what : {}
  if (Array.isArray(keys) && pattern === undefined) return [keys]
  const patterns = [pattern].flat()
  if (keys === undefined && patterns.every((one) => typeof one === 'string'))
    return patterns.map((one) => cache.scan(one, options))
  throw invalidArgument("syncAcrossRegions needs a key, { keys: [...] } or { pattern: 'user:*' }")
}

function explain(cause: unknown): never {
  if (toCacheError(cause).code !== 'TIMEOUT') throw cause
  throw new CacheError(
    'TIMEOUT',
    `entries have not reached all other sites within ${DELIVERY_MS / 1000} s: see \`ringcache site status\` for a link that is cut`,
    { cause },
  )
}
