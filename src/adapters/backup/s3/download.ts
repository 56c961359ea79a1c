/**
 * Reads an object or a range of it. The SDK does not retry an interrupted response, so this module requests the
 * remaining bytes from the same version of the object.
 */

import { type Backoff, backoffMs } from '../../../kernel/timing/backoff.ts'
import { sleep } from '../../../kernel/timing/sleep.ts'
import { noteAllocated } from '../../system/allocated-bytes.ts'
import { systemRandom } from '../../system/random.ts'
import { systemScheduler } from '../../system/scheduler.ts'
import type { S3 } from './aws-sdk.ts'
import { statusOf } from './store-error.ts'

const RESUME: Backoff = { firstMs: 200, maxMs: 5000 }

/**
 * Downloads a byte range of an object.
 * @param to the end of the range (exclusive), or Infinity
 * @returns the bytes of the range, or fewer bytes if the object is shorter
 */
export async function* download(
  client: S3,
  object: { readonly Bucket: string; readonly Key: string },
  from: number,
  to: number,
  abortSignal: AbortSignal,
): AsyncIterable<Uint8Array> {
  const last = to === Number.POSITIVE_INFINITY ? '' : to - 1
  let IfMatch: string | undefined
  for (let at = from, failures = 0; at < to;) {
    const start = at
    const Range = at === 0 && last === '' ? undefined : `bytes=${at}-${last}`
    const response = await client.getObject({ ...object, Range, IfMatch }, { abortSignal }).catch((error) => {
      // Status 416 means that the object ends before the range begins.
      if (statusOf(error) !== 416) throw error
    })
    if (response === undefined) return
    IfMatch = response.ETag
    // If the server ignores the Range header and sends the whole object, skip the bytes before the range.
    let skip = response.ContentRange === undefined ? at : 0
    try {
      for await (const piece of response.Body as AsyncIterable<Uint8Array>) {
        noteAllocated(piece.length)
        const wanted = piece.subarray(skip, skip + to - at)
        skip = Math.max(0, skip - piece.length)
        at += wanted.length
        if (wanted.length > 0) yield wanted
      }
      return abortSignal.throwIfAborted()
    } catch (error) {
      failures = at > start ? 1 : failures + 1
      if (failures >= (await client.config.maxAttempts()))
        throw Object.assign(error as Error, { $metadata: { attempts: failures } })
      await sleep(systemScheduler, backoffMs(RESUME, failures - 1, systemRandom), abortSignal)
    }
  }
}
