/**
 * Configures the S3 client of the AWS SDK. The SDK finds credentials, signs requests, corrects clock skew and retries
 * transient failures. This module adds the middleware that S3-compatible servers and long-running processes also need.
 */

import { createHash } from 'node:crypto'
import { Readable } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { CacheError } from '../../../kernel/errors.ts'
import * as sdk from './aws-sdk.ts'
import { orAborted } from './or-aborted.ts'
import { regionIn, type SdkError } from './store-error.ts'

export interface ClientOptions {
  /**
   * The AWS region. The default is AWS_REGION, AWS_DEFAULT_REGION, the region of the profile, or us-east-1, in that
   * order.
   */
  readonly region?: string
  /** The URL of a server other than Amazon's. Requests then name the bucket in the path, not in the host name. */
  readonly endpoint?: string
  /** Attempts per request. Default 5. */
  readonly attempts?: number
  /**
   * The time limits for connecting and for inactivity during a request, in milliseconds. The defaults are 5,000 and
   * 30,000.
   */
  readonly connectTimeoutMs?: number
  readonly silenceTimeoutMs?: number
}

/** The settings that the client has learned from the server's error responses. */
interface Learned {
  region: string
  needsMd5: boolean
}

/** The maximum delay before the first retry. The maximum doubles with each further retry. */
const RETRY_DELAY_MS = 300
const HASHED_BYTES_PER_TURN = 256 * 1024
/**
 * The maximum number of times that a refused request is corrected and sent again: once each for the region, the
 * checksum and the credentials.
 */
const CORRECTIONS_MAX = 3
const HOST_LABEL = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/i
const RENEWAL_PAUSE_MS = 10_000
const EXPIRED = /^(ExpiredToken|TokenRefreshRequired)/
/** A logger that discards everything. Without a logger, the SDK writes its warnings to the console. */
const logger = { debug() {}, info() {}, warn() {}, error() {} }
/**
 * The client settings for S3-compatible servers. Many such servers reject CRC-32 checksums, and they all lack Amazon's
 * FIPS and dual-stack hosts.
 */
const COMPATIBLE = {
  forcePathStyle: true,
  requestChecksumCalculation: 'WHEN_REQUIRED',
  useFipsEndpoint: false,
  useDualstackEndpoint: false,
} as const

export async function createClient(options: ClientOptions): Promise<sdk.S3> {
  const { endpoint, attempts = 5, connectTimeoutMs = 5000, silenceTimeoutMs = 30_000 } = options
  // Suppress the SDK's warning about the Node.js version. The warning concerns future versions of the SDK, and users
  // cannot change the bundled version.
  sdk.nodeVersionCheck.warningEmitted = true
  // Read the AWS configuration files with `ignoreCache`, which also refreshes the SDK's cached copy of them. The SDK
  // would otherwise keep the old contents until the process ends.
  const { configFile } = await sdk.loadSharedConfigFiles({ ignoreCache: true })
  const { AWS_REGION, AWS_DEFAULT_REGION } = process.env
  const ambientRegion = AWS_REGION || AWS_DEFAULT_REGION || configFile[sdk.getProfileName({})]?.['region']
  const learned = { region: options.region || ambientRegion || 'us-east-1', needsMd5: false }
  const requestHandler = { connectionTimeout: connectTimeoutMs, socketTimeout: silenceTimeoutMs }
  // Detect a region name that is not allowed in a host name, such as `eu_1` on a non-Amazon server. The SDK refuses
  // such a name as its region, but can still sign requests with it.
  const hasOwnRegionName = (): boolean =>
    endpoint !== undefined && /^[\w.-]+$/.test(learned.region) && !HOST_LABEL.test(learned.region)
  const client = new sdk.S3({
    region: async () => (hasOwnRegionName() ? 'us-east-1' : learned.region),
    credentials: withThrottledRenewal(
      sdk.defaultProvider({ ignoreCache: true, logger, clientConfig: { logger, requestHandler } }),
    ),
    maxAttempts: attempts,
    retryStrategy: new sdk.StandardRetryStrategy({ maxAttempts: attempts, baseDelay: RETRY_DELAY_MS }),
    // Skip optional response checksums, because backups have checksums of their own.
    responseChecksumValidation: 'WHEN_REQUIRED',
    requestHandler,
    logger,
    ...(endpoint === undefined ? {} : { endpoint, ...COMPATIBLE }),
  })
  const { signer } = client.config
  client.config.signer = async (scheme) => {
    const inner = await signer(scheme)
    return hasOwnRegionName()
      ? { sign: (request, how) => inner.sign(request, { ...how, signingRegion: learned.region }) }
      : inner
  }
  addCorrections(client, learned, 2 * silenceTimeoutMs)
  addDigests(client, learned)
  addListingCheck(client)
  return client
}

type CredentialSource = ReturnType<typeof sdk.defaultProvider>

/**
 * Wraps a credential source. The wrapper limits how often new credentials are fetched, and keeps using unexpired
 * credentials if a fetch fails. Without the wrapper, the SDK would fetch new credentials for every request in the last
 * minutes before expiry, and each failed fetch would fail a request.
 */
function withThrottledRenewal(source: CredentialSource): CredentialSource {
  let last: Awaited<ReturnType<CredentialSource>> | undefined
  let askedMs = 0
  const paused = async (options: Parameters<CredentialSource>[0]): ReturnType<CredentialSource> => {
    const isUsable = options?.forceRefresh !== true && (last?.expiration?.getTime() ?? 0) > Date.now()
    const usable = isUsable ? last : undefined
    if (usable !== undefined && Date.now() - askedMs < RENEWAL_PAUSE_MS) return usable
    askedMs = Date.now()
    last = await source(options).catch((error) => usable ?? Promise.reject<never>(error))
    return last
  }
  // Tell the SDK that the credentials are already cached (`memoized`). Otherwise the SDK adds a second cache, and would
  // not notice when the source renews the credentials.
  return Object.assign(paused, { memoized: true } as const)
}

/**
 * Adds middleware that corrects and resends a refused request. The middleware handles a wrong region, a missing
 * Content-MD5 header and expired credentials.
 */
function addCorrections(client: sdk.S3, learned: Learned, credentialsTimeoutMs: number): void {
  // Fetch the credentials with a timeout, because the SDK would wait forever for a `credential_process`.
  const accessKeyId = async (forceRefresh: boolean): Promise<string> => {
    const deadline = AbortSignal.timeout(credentialsTimeoutMs)
    try {
      return (await orAborted(client.config.credentials({ forceRefresh }), deadline)).accessKeyId
    } catch (error) {
      if (!deadline.aborted) throw error
      throw new CacheError(
        'UNAVAILABLE',
        `no AWS credentials within ${credentialsTimeoutMs} ms: check their source`,
      )
    }
  }
  client.middlewareStack.add((next) => async (args) => {
    for (let corrections = 0; ; corrections++) {
      // Remember the credentials and settings that this attempt uses. If the attempt fails and they have been corrected
      // since, by this request or a concurrent one, the request is sent again.
      const used = { accessKeyId: await accessKeyId(false), ...learned }
      try {
        return await next(args)
      } catch (thrown) {
        const error = thrown as SdkError
        learned.region = regionIn(error) ?? learned.region
        learned.needsMd5 ||= error.$metadata?.httpStatusCode === 400 && /content-md5/i.test(error.message)
        const isCorrected =
          learned.region !== used.region ||
          learned.needsMd5 !== used.needsMd5 ||
          (EXPIRED.test(error.name) &&
            (await accessKeyId(true).catch(() => used.accessKeyId)) !== used.accessKeyId)
        if (!isCorrected || corrections === CORRECTIONS_MAX) throw error
      }
    }
  })
}

/**
 * Computes a SHA-256 hash in slices, yielding to the event loop between them. The SDK would block the event loop for a
 * whole upload part, and Web Crypto would copy the part.
 */
async function sha256(bytes: Uint8Array): Promise<string> {
  const hash = createHash('sha256')
  for (let at = 0; at < bytes.length; at += HASHED_BYTES_PER_TURN) {
    if (at > 0) await nextTurn()
    hash.update(bytes.subarray(at, at + HASHED_BYTES_PER_TURN))
  }
  return hash.digest('hex')
}

function addDigests(client: sdk.S3, learned: Learned): void {
  client.middlewareStack.add(
    (next, { commandName }) =>
      async (args) => {
        if (!sdk.HttpRequest.isInstance(args.request) || args.request.body === undefined) return next(args)
        const { headers, body } = args.request
        const bytes = typeof body === 'string' ? Buffer.from(body) : body
        headers['x-amz-content-sha256'] = await sha256(bytes)
        // A batch delete requires a checksum, and older servers accept only MD5.
        const replacesCrc32 = commandName === 'DeleteObjectsCommand' && client.config.forcePathStyle === true
        if (replacesCrc32) {
          delete headers['x-amz-checksum-crc32']
          delete headers['x-amz-sdk-checksum-algorithm']
        }
        if (replacesCrc32 || learned.needsMd5) {
          const md5 = new client.config.md5()
          md5.update(bytes)
          headers['content-md5'] = Buffer.from(await md5.digest()).toString('base64')
        }
        return next(args)
      },
    { step: 'build', priority: 'low' },
  )
}

/**
 * Rejects responses to a list request that are not bucket listings. The SDK would treat any successful response, such
 * as a web server's page, as the listing of an empty bucket.
 */
function addListingCheck(client: sdk.S3): void {
  client.middlewareStack.add(
    (next, { commandName }) =>
      async (args) => {
        const result = await next(args)
        const { response } = result
        const isListing = commandName === 'ListObjectsV2Command' && sdk.HttpResponse.isInstance(response)
        if (!isListing || response.statusCode !== 200) return result
        // Avoid `buffer` from node:stream/consumers here. That function detaches an ArrayBuffer, which makes V8 discard
        // most of its optimized code.
        const body = Buffer.concat(await response.body.toArray())
        response.body = Readable.from(body)
        if (body.includes('ListBucketResult') || body.includes('</Error>')) return result
        // Report an empty response as status 503, so that the SDK retries. An empty response means that the server gave
        // up halfway.
        throw Object.assign(new Error('the response is not a listing'), {
          $metadata: { httpStatusCode: body.length === 0 ? 503 : 200 },
        })
      },
    { step: 'deserialize', priority: 'low' },
  )
}
