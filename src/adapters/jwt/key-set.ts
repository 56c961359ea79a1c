/**
 * Caches the keys that verify signed tokens. The keys can change while the node runs, so outdated keys are reloaded
 * before a token is checked. The keys are also reloaded when no key fits a token, but at most every 10 seconds. If
 * reloading fails, the previous keys stay in use.
 *
 * jose's `createRemoteJWKSet` does not fit: it fails when its keys have expired and the issuer is down, and it limits
 * only successful requests. Nor does it read files, or tell whether a key was withdrawn.
 */

import type { JWK } from 'jose'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { Log } from '../../kernel/log.ts'
import type { Backoff } from '../../kernel/timing/backoff.ts'
import { GrowingLimit } from '../../kernel/timing/growing-limit.ts'
import type { TokenKeys } from '../../security/signed-tokens.ts'
import { keysOfSet, readKeys } from './verification-keys.ts'

const URL_OLD_MS = 600_000
const RETRY_MS = 10_000
/**
 * The time limit for downloading the keys. The limit starts low because clients wait for the download, and grows after
 * each timeout.
 */
const FETCH_TIMEOUT: Backoff = { firstMs: 2_000, maxMs: 8_000 }
const SET_BYTES_MAX = 1024 * 1024

export class KeySet {
  readonly #source: TokenKeys
  readonly #clock: Clock
  readonly #log: Log
  /** The current keys, indexed by their JSON text. A reload reuses the existing object for every unchanged key. */
  #keys: ReadonlyMap<string, JWK> | undefined
  #materials: ReadonlySet<string> = new Set()
  #readMs = Number.NEGATIVE_INFINITY
  #triedMs = Number.NEGATIVE_INFINITY
  #reading: Promise<void> | undefined
  readonly #limit = new GrowingLimit(FETCH_TIMEOUT)

  constructor(source: TokenKeys, ports: { readonly clock: Clock; readonly log: Log }) {
    this.#source = source
    this.#clock = ports.clock
    this.#log = ports.log
  }

  /**
   * Loads the keys for the first time. An unreadable key file makes this call fail, but an unreachable key server does
   * not.
   */
  async open(): Promise<void> {
    const source = this.#source
    if (source.type !== 'jwksUrl' && (await readKeys(source)).length === 0)
      throw new CacheError('CONFIGURATION', 'auth.jwt.jwks is not a JSON Web Key Set with a signing key')
    await this.#refresh()
  }

  /**
   * Returns the keys that may have signed a token with this `kid`.
   * @throws CacheError UNAVAILABLE if the keys have never been loaded successfully
   */
  async find(kid: string | undefined): Promise<readonly JWK[]> {
    const named = (): JWK[] =>
      [...(this.#keys?.values() ?? [])].filter(
        (key) => kid === undefined || key.kid === undefined || key.kid === kid,
      )
    if (this.#isOld() || named().length === 0) await this.#refresh()
    if (this.#keys === undefined)
      throw new CacheError('UNAVAILABLE', 'this node could not read the keys of the issuer yet: try again')
    return named()
  }

  /**
   * Returns whether `key` is still among the keys from the key file or server. If the cached keys are due for a reload,
   * the reload starts in the background.
   */
  has(key: JWK): boolean {
    if (this.#isOld()) void this.#refresh()
    return this.#materials.has(materialOf(key))
  }

  #isOld(): boolean {
    return (
      this.#clock.monotonicMs() - this.#readMs >= (this.#source.type === 'jwksUrl' ? URL_OLD_MS : RETRY_MS)
    )
  }

  /** Reloads the keys, unless an attempt was made recently. Errors are logged, so the promise never rejects. */
  #refresh(): Promise<void> {
    if (this.#reading !== undefined) return this.#reading
    const nowMs = this.#clock.monotonicMs()
    if (nowMs - this.#triedMs < RETRY_MS) return Promise.resolve()
    this.#triedMs = nowMs
    this.#reading = this.#read()
      .then((keys) => {
        const texts = keys.map((key) => [JSON.stringify(key), key] as const)
        this.#keys = new Map(texts.map(([text, key]) => [text, this.#keys?.get(text) ?? key]))
        this.#materials = new Set(keys.map(materialOf))
        this.#readMs = nowMs
        this.#limit.succeeded(this.#clock.monotonicMs() - nowMs)
      })
      .catch((error: unknown) => {
        if (error instanceof Error && error.name === 'TimeoutError') this.#limit.timedOut()
        const reason = error instanceof Error ? error.message : String(error)
        this.#log.warn('the keys for signed tokens could not be read; the last ones stay in use', {
          // Log the URL without its query string, which may hold a secret. If the source is a file, `reason` already
          // names it.
          ...('url' in this.#source ? { source: this.#source.url.replace(/\?.*/, '') } : {}),
          keys: this.#keys?.size ?? 0,
          reason,
        })
      })
      .finally(() => {
        this.#reading = undefined
      })
    return this.#reading
  }

  async #read(): Promise<readonly JWK[]> {
    const source = this.#source
    if (source.type !== 'jwksUrl') return readKeys(source)
    const keys = keysOfSet(await download(source.url, this.#limit.ms), false)
    if (keys === undefined) throw new Error('the answer is not a JSON Web Key Set with a key')
    return keys
  }
}

function materialOf({ n, x, k }: JWK): string {
  return n ?? x ?? k ?? ''
}

async function download(url: string, timeoutMs: number): Promise<string> {
  const response = await fetch(url, {
    signal: AbortSignal.timeout(timeoutMs),
    redirect: 'error',
    headers: { accept: 'application/json' },
  })
  if (!response.ok || response.body === null) {
    await response.body?.cancel()
    throw new Error(`the server answered ${response.status}`)
  }
  const chunks: Uint8Array[] = []
  let bytes = 0
  for await (const chunk of response.body) {
    bytes += chunk.length
    if (bytes > SET_BYTES_MAX) throw new Error(`the answer has over ${SET_BYTES_MAX} bytes`)
    chunks.push(chunk)
  }
  return Buffer.concat(chunks).toString()
}
