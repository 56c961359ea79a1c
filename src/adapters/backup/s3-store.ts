/**
 * Stores backups in a bucket of Amazon S3 or of a compatible server, through the AWS SDK, which is loaded when the
 * first store is opened. Credentials come from where the AWS tools look for them, never from cluster.yaml.
 */

import { CacheError, throwIfAborted } from '../../kernel/errors.ts'
import { checkObjectName } from '../../kernel/storage/object-name.ts'
import type {
  BackupCallOptions,
  BackupRange,
  BackupStore,
  PutOptions,
  StoredObject,
} from '../../snapshot/backup-store.ts'
import type { S3 } from './s3/aws-sdk.ts'
import type { ClientOptions } from './s3/client.ts'
import { download } from './s3/download.ts'
import { type SdkError, statusOf, storeError } from './s3/store-error.ts'
import { upload } from './s3/upload.ts'

export interface S3StoreOptions extends ClientOptions {
  readonly bucket: string
  /** The prefix of all object names. A trailing `/` is added if it is missing. By default, there is no prefix. */
  readonly prefix?: string
  /** Names per page when listing. Default 1000, which is S3's maximum. */
  readonly pageSize?: number
}

/** An object that could not be deleted, as S3 reports it. */
type Undeleted = Partial<Record<'Key' | 'Code' | 'Message', string | undefined>>

/** S3's maximum for a page of a listing and for a batch delete. */
const KEYS_MAX = 1000
const CONCURRENT_DELETES = 8
/** The statuses with which servers refuse a request that they do not support. */
const UNSUPPORTED: ReadonlySet<number | undefined> = new Set([400, 405, 501])

export class S3Store implements BackupStore {
  readonly where: string
  readonly #client: S3
  readonly #bucket: string
  readonly #prefix: string
  readonly #pageSize: number
  #hasBatchDelete = true

  private constructor(client: S3, { bucket, prefix = '', endpoint, pageSize = KEYS_MAX }: S3StoreOptions) {
    this.#client = client
    this.#bucket = bucket
    this.#prefix = prefix === '' || prefix.endsWith('/') ? prefix : `${prefix}/`
    this.#pageSize = pageSize
    this.where = `s3://${bucket}/${this.#prefix}${endpoint === undefined ? '' : ` at ${endpoint}`}`
  }

  /**
   * Opens the store. Lists one name to detect a wrong bucket or missing credentials at once.
   * @throws CacheError CONFIGURATION, PERMISSION_DENIED, UNAVAILABLE
   */
  static async open(options: S3StoreOptions): Promise<S3Store> {
    const { createClient } = await import('./s3/client.ts')
    const store = new S3Store(await createClient(options), options)
    try {
      await store.#client.listObjectsV2({ Bucket: store.#bucket, Prefix: store.#prefix, MaxKeys: 1 })
    } catch (error) {
      await store.close()
      store.#fail('opening', error)
    }
    return store
  }

  async put(name: string, content: AsyncIterable<Uint8Array>, options?: PutOptions): Promise<number> {
    const signal = signalOf(options)
    return upload(this.#client, this.#object(name), content, signal, options?.onChunkDone).catch((error) =>
      this.#fail('writing', error, signal),
    )
  }

  async *get(name: string, options: BackupRange = {}): AsyncIterable<Uint8Array> {
    const { from = 0, to = Number.POSITIVE_INFINITY } = options
    try {
      yield* download(this.#client, this.#object(name), from, to, signalOf(options))
    } catch (error) {
      this.#fail('reading', error, options.signal)
    }
  }

  async *list(prefix: string, options?: BackupCallOptions): AsyncIterable<StoredObject> {
    const request = { Bucket: this.#bucket, Prefix: this.#prefix + prefix, MaxKeys: this.#pageSize }
    let ContinuationToken: string | undefined
    do {
      const page = await this.#client
        .listObjectsV2({ ...request, ContinuationToken }, { abortSignal: signalOf(options) })
        .catch((error) => this.#fail('listing', error, options?.signal))
      for (const { Key, Size = 0, LastModified } of page.Contents ?? [])
        if (Key)
          yield {
            name: Key.slice(this.#prefix.length),
            bytes: Size,
            modifiedMs: LastModified?.getTime() ?? 0,
          }
      ContinuationToken = page.IsTruncated === true ? page.NextContinuationToken : undefined
    } while (ContinuationToken)
  }

  async delete(names: readonly string[], options?: BackupCallOptions): Promise<void> {
    const keys = names.map((name) => this.#object(name).Key)
    const failed: Undeleted[] = []
    while (keys.length > 0) {
      const errors = await this.#deleteBatch(keys.splice(0, KEYS_MAX), options).catch((error) =>
        this.#fail('removing from', error, options?.signal),
      )
      failed.push(...errors.filter(({ Code }) => Code !== 'NoSuchKey'))
    }
    const [first] = failed
    if (first === undefined) return
    throw new CacheError(
      first.Code === 'AccessDenied' ? 'PERMISSION_DENIED' : 'UNAVAILABLE',
      `${failed.length} of ${names.length} objects could not be removed from ${this.where}, such as ${first.Key}: ${first.Message || first.Code}`,
    )
  }

  async close(): Promise<void> {
    this.#client.destroy()
  }

  /** Deletes the objects with one request, or one by one if the server does not support that. */
  async #deleteBatch(keys: readonly string[], options?: BackupCallOptions): Promise<Undeleted[]> {
    const Bucket = this.#bucket
    if (this.#hasBatchDelete) {
      try {
        const request = { Bucket, Delete: { Objects: keys.map((Key) => ({ Key })), Quiet: true } }
        return (await this.#client.deleteObjects(request, { abortSignal: signalOf(options) })).Errors ?? []
      } catch (error) {
        if (!UNSUPPORTED.has(statusOf(error))) throw error
      }
    }
    const deleteOne = async (Key: string): Promise<Undeleted[]> => {
      try {
        await this.#client.deleteObject({ Bucket, Key }, { abortSignal: signalOf(options) })
      } catch (error) {
        const { code, message } = storeError('the request', Bucket, error as SdkError)
        if (code === 'PERMISSION_DENIED') return [{ Key, Code: 'AccessDenied', Message: message }]
        // Ignore the error that some servers return when the object to delete does not exist.
        if (code !== 'INVALID_ARGUMENT') throw error
      }
      return []
    }
    const denied: Undeleted[] = []
    for (let at = 0; at < keys.length; at += CONCURRENT_DELETES)
      denied.push(...(await Promise.all(keys.slice(at, at + CONCURRENT_DELETES).map(deleteOne))).flat())
    if (denied.length < keys.length) this.#hasBatchDelete = false
    return denied
  }

  #object(name: string): { readonly Bucket: string; readonly Key: string } {
    checkObjectName(name)
    return { Bucket: this.#bucket, Key: this.#prefix + name }
  }

  #fail(doing: string, error: unknown, signal?: AbortSignal): never {
    throwIfAborted(signal)
    throw storeError(`${doing} ${this.where}`, this.#bucket, error as SdkError)
  }
}

/**
 * Derives a separate abort signal for one call, so that concurrent calls do not exceed the listener limit of a shared
 * signal.
 */
function signalOf({ signal }: BackupCallOptions = {}): AbortSignal {
  throwIfAborted(signal)
  return AbortSignal.any(signal === undefined ? [] : [signal])
}
