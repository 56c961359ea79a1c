/**
 * Uploads an object of unknown length: with one request if it is small, otherwise as a multipart upload, which is
 * aborted if it fails. The SDK's own `Upload` is not used, because it cannot cancel requests in flight.
 */

import { CacheError } from '../../../kernel/errors.ts'
import { noteAllocated } from '../../system/allocated-bytes.ts'
import type { CompletedPart, S3 } from './aws-sdk.ts'
import { orAborted } from './or-aborted.ts'
import type { SdkError } from './store-error.ts'

/** All parts but the last have exactly this size, which some servers require. S3 allows no smaller parts. */
const PART_BYTES = 5 * 1024 * 1024
const CONCURRENT_PARTS = 2
/**
 * The time limit for aborting a failed multipart upload. The caller gets the upload's error only after this cleanup.
 */
const CLEANUP_MS_MAX = 5000

/**
 * The buffers of finished uploads, kept for reuse by the next upload. The references are weak, so the garbage collector
 * can free unused buffers.
 */
const spareBuffers: WeakRef<Buffer>[] = []

/** @returns the number of bytes stored */
export async function upload(
  client: S3,
  object: { readonly Bucket: string; readonly Key: string },
  content: AsyncIterable<Uint8Array>,
  signal: AbortSignal,
  onCopied?: (chunk: Uint8Array) => void,
): Promise<number> {
  // The first failure aborts this controller, which cancels all other requests. The error becomes the signal's
  // `reason`.
  const failure = new AbortController()
  const abortSignal = AbortSignal.any([signal, failure.signal])
  const buffers: Buffer[] = []
  const parts = partsOf(content, abortSignal, buffers, onCopied)
  const uploads: Promise<CompletedPart>[] = []
  let UploadId: string | undefined
  let bytes = 0
  try {
    for (let isLast = false; !isLast;) {
      const { done, value: Body } = await orAborted(parts.next().catch(unreadable), abortSignal)
      isLast = done === true
      bytes += Body.length
      if (isLast && uploads.length === 0) {
        await client.putObject({ ...object, Body }, { abortSignal })
        keepForReuse(buffers)
        return bytes
      }
      if (uploads.length === 0) {
        const hasCrc32 = (await client.config.requestChecksumCalculation()) === 'WHEN_SUPPORTED'
        const request = { ...object, ChecksumAlgorithm: hasCrc32 ? ('CRC32' as const) : undefined }
        UploadId = (await client.createMultipartUpload(request, { abortSignal })).UploadId
      }
      const PartNumber = uploads.length + 1
      const uploading = client
        .uploadPart({ ...object, UploadId, PartNumber, Body }, { abortSignal })
        .then(({ ETag, ChecksumCRC32 }) => ({ PartNumber, ETag, ChecksumCRC32 }))
      uploading.catch((error) => failure.abort(error))
      uploads.push(uploading)
      await uploads.at(-CONCURRENT_PARTS)
    }
    const request = { ...object, UploadId, MultipartUpload: { Parts: await Promise.all(uploads) } }
    await client.completeMultipartUpload(request, { abortSignal }).catch(async (error: SdkError) => {
      // If a retry fails with NoSuchUpload, an earlier attempt may have completed the upload and its response was lost.
      // Treat the upload as successful if the object has the expected size.
      const isRetry = error.name === 'NoSuchUpload' && (error.$metadata?.attempts ?? 1) > 1
      if (!isRetry || (await client.headObject(object, { abortSignal })).ContentLength !== bytes) throw error
    })
    keepForReuse(buffers)
    return bytes
  } catch (error) {
    failure.abort(error)
    // Close the iterator without awaiting it, because the source of `content` may hang.
    parts.return(Buffer.alloc(0)).catch(() => {})
    await Promise.allSettled(uploads)
    if (UploadId !== undefined)
      await client
        .abortMultipartUpload({ ...object, UploadId }, { abortSignal: AbortSignal.timeout(CLEANUP_MS_MAX) })
        .catch(() => {})
    throw failure.signal.reason
  }
}

/**
 * Saves buffers for the next upload. Call this function only after a successful upload, because a failed request may
 * still be sending from its buffers.
 */
function keepForReuse(buffers: readonly Buffer[]): void {
  spareBuffers.push(...buffers.slice(-CONCURRENT_PARTS).map((buffer) => new WeakRef(buffer)))
}

function newPartBuffer(): Buffer {
  return spareBuffers.pop()?.deref() ?? Buffer.allocUnsafeSlow(PART_BYTES)
}

function unreadable(error: unknown): never {
  throw error instanceof CacheError
    ? error
    : new CacheError('UNAVAILABLE', `the data to upload could not be read: ${String(error)}`)
}

/**
 * Splits `content` into upload parts. Yields each full part, and returns the last part. The generator cycles through
 * CONCURRENT_PARTS buffers, so a part is valid only until its buffer is reused.
 */
async function* partsOf(
  content: AsyncIterable<Uint8Array>,
  signal: AbortSignal,
  buffers: Buffer[],
  onCopied: ((chunk: Uint8Array) => void) | undefined,
): AsyncGenerator<Buffer, Buffer> {
  let part = newPartBuffer()
  buffers.push(part)
  let filled = 0
  for await (const chunk of content) {
    let piece = chunk
    signal.throwIfAborted()
    noteAllocated(piece.length)
    while (filled + piece.length > PART_BYTES) {
      part.set(piece.subarray(0, PART_BYTES - filled), filled)
      piece = piece.subarray(PART_BYTES - filled)
      yield part
      part = buffers.at(-CONCURRENT_PARTS) ?? newPartBuffer()
      buffers.push(part)
      filled = 0
    }
    part.set(piece, filled)
    filled += piece.length
    onCopied?.(chunk)
  }
  return part.subarray(0, filled)
}
