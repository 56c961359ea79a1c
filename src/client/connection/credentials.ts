/**
 * The token with which a client authenticates to nodes. If the application provides a function, that is called for a
 * new token after 80 % of the current token's lifetime, and when a node refuses the token. Open streams get the new
 * token, so their operations are not interrupted.
 *
 * If the function fails, it is called again after 0.1 to 30 s. The last token stays in use until it expires.
 */

import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'
import { warnOfUnknown } from '../../kernel/option-checks.ts'
import { type Random, uniform } from '../../kernel/random.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import { TOKEN_BYTES_MAX } from '../../wire/handshake.ts'

/**
 * A token, optionally with its expiry if the token does not contain it: a Date, or milliseconds since the Unix epoch.
 */
export type GivenToken = string | { readonly token: string; readonly expiresAt?: Date | number }

/** A token, or a function that returns a new one each time. */
export type TokenSource = string | (() => GivenToken | Promise<GivenToken>)

export interface CredentialsPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly random: Random
  /** Reports that the application's token function has failed. */
  readonly failed: (error: unknown) => void
}

interface Token {
  readonly text: string
  /** When the token expires. It is undefined if the expiry is unknown or there is none. */
  readonly expiresMs: number | undefined
  /** When to fetch the next token. */
  readonly renewMs: number | undefined
}

/** Share of its life after which a token is replaced. */
const RENEW_AT_LIFETIME_SHARE = 0.8
/** A token is renewed earlier by a random share up to this one, so that clients do not all ask the issuer at once. */
const RENEW_JITTER = 0.05
const RENEW_DELAY_MS_MIN = 1_000
const RETRY_BACKOFF: Backoff = { firstMs: 100, maxMs: 30_000 }
const FUNCTION_TIMEOUT_MS = 30_000
/** If the token function fails before it has ever returned a token, calls wait this long before they get its error. */
const FIRST_TOKEN_WAIT_MS = 1_000
/** Nodes accept a token for this long after its expiry, because clocks differ. */
const CLOCK_SKEW_MS = 30_000
/** A longer wait is split into several timers, because very long delays overflow a timer. */
const TIMER_MS_MAX = 3_600_000

export class Credentials {
  /** Called after each attempt to fetch a token, whether it succeeded or failed. */
  onChange: () => void = () => {}
  readonly #source: TokenSource
  readonly #ports: CredentialsPorts
  #token: Token | undefined
  #isFetching = false
  /** Counts the calls of the token function, so that a late result of an earlier call can be ignored. */
  #fetchCount = 0
  #timer: Timer | undefined
  #failures = 0
  #failingSinceMs = 0
  #error: CacheError | undefined
  /** A node did not accept a token, and none has been accepted since. */
  #wasRefused = false
  #refusedToken: string | undefined
  #closed = false

  /** @param source '' for a client without credentials */
  constructor(source: TokenSource, ports: CredentialsPorts) {
    this.#source = source
    this.#ports = ports
    if (typeof source === 'string') this.#token = { text: source, expiresMs: undefined, renewMs: undefined }
  }

  /**
   * The token for a new stream, or the reason why there is none. While a token is being fetched, this is undefined, and
   * `onChange` is called afterwards.
   */
  get current(): string | CacheError | undefined {
    const token = this.#token
    if (typeof this.#source === 'string') return this.#source
    const nowMs = this.#ports.clock.wallMs()
    const isExpired = token?.expiresMs !== undefined && token.expiresMs + CLOCK_SKEW_MS <= nowMs
    if (token !== undefined && !isExpired && !(this.#isFetching && token.text === this.#refusedToken))
      return token.text
    // After a failure, the retry timer starts the next fetch.
    if (this.#failures === 0) this.#fetch()
    const mayWait = this.#ports.clock.monotonicMs() - this.#failingSinceMs < FIRST_TOKEN_WAIT_MS
    return this.#failures === 0 || (mayWait && token === undefined) ? undefined : this.#error
  }

  /** A node accepted the token. */
  recordAcceptance(): void {
    this.#wasRefused = false
    this.#refusedToken = undefined
  }

  /** A node did not accept this token. @returns whether another token is available or being fetched */
  recordRefusal(text: string): boolean {
    if (typeof this.#source === 'string') return false
    if (text !== this.#token?.text) return true
    this.#refusedToken = text
    if (this.#isFetching) return true
    const isFirstRefusal = !this.#wasRefused
    this.#wasRefused = true
    if (isFirstRefusal) this.#fetch()
    else if (this.#failures === 0) this.#scheduleRetry()
    return isFirstRefusal
  }

  close(): void {
    this.#closed = true
    this.#timer?.cancel()
  }

  #fetch(): void {
    if (this.#isFetching || this.#closed || typeof this.#source === 'string') return
    this.#timer?.cancel()
    this.#timer = undefined
    this.#isFetching = true
    const settle = (handleResult: () => void): void => {
      if (!this.#isFetching || fetchNumber !== this.#fetchCount || this.#closed) return
      this.#isFetching = false
      timeoutTimer.cancel()
      handleResult()
    }
    const fetchNumber = ++this.#fetchCount
    const failed = (error: unknown): void => settle(() => this.#onFetchFailed(error))
    const timeoutTimer = this.#ports.scheduler.after(FUNCTION_TIMEOUT_MS, () =>
      failed(new Error(`it did not return within ${FUNCTION_TIMEOUT_MS / 1000} s`)),
    )
    const source = this.#source
    Promise.try(source).then((tokenResult) => {
      try {
        const token = this.#parseToken(tokenResult)
        settle(() => this.#onTokenFetched(token))
      } catch (error) {
        failed(error)
      }
    }, failed)
  }

  #onTokenFetched(token: Token): void {
    const isRefusedToken = this.#wasRefused && token.text === this.#refusedToken
    this.#token = token
    this.#error = undefined
    if (isRefusedToken) this.#scheduleRetry()
    else {
      this.#failures = 0
      if (token.renewMs !== undefined) this.#scheduleRenewal(token.renewMs)
    }
    this.onChange()
  }

  #onFetchFailed(cause: unknown): void {
    if (this.#failures === 0) this.#failingSinceMs = this.#ports.clock.monotonicMs()
    const reason = cause instanceof Error ? cause.message : String(cause)
    this.#error = new CacheError(
      'UNAUTHENTICATED',
      `there is no valid token, because the function \`auth.token\` failed (${reason}): it is called again until it returns one`,
      { cause },
    )
    this.#scheduleRetry()
    this.#ports.failed(cause)
    this.onChange()
  }

  #scheduleRetry(): void {
    this.#setTimer(backoffMs(RETRY_BACKOFF, this.#failures++, this.#ports.random), () => this.#fetch())
  }

  #scheduleRenewal(renewMs: number): void {
    const leftMs = renewMs - this.#ports.clock.wallMs()
    if (leftMs > TIMER_MS_MAX) this.#setTimer(TIMER_MS_MAX, () => this.#scheduleRenewal(renewMs))
    else this.#setTimer(Math.max(RENEW_DELAY_MS_MIN, leftMs), () => this.#fetch())
  }

  #setTimer(ms: number, then: () => void): void {
    this.#timer?.cancel()
    this.#timer = this.#ports.scheduler.after(ms, () => {
      this.#timer = undefined
      then()
    })
  }

  #parseToken(tokenResult: GivenToken): Token {
    const { token: text, expiresAt } =
      typeof tokenResult === 'string' ? { token: tokenResult } : (tokenResult ?? {})
    // An empty token is allowed if it has an expiry. An embedded node gives its own client such a token until the node
    // knows its cluster.
    if (text !== '' || expiresAt === undefined) checkToken(text, 'the token')
    if (typeof tokenResult === 'object') warnOfUnknown(tokenResult, ['token', 'expiresAt'], 'auth.token')
    const { iat, exp } = jwtTimesOf(text)
    const expiresMs = expiresAt === undefined ? exp : Number(expiresAt)
    if (expiresMs === undefined) return { text, expiresMs, renewMs: undefined }
    if (!Number.isFinite(expiresMs)) throw new TypeError('expiresAt is not a valid time')
    if (expiresMs + CLOCK_SKEW_MS <= this.#ports.clock.wallMs())
      throw new TypeError('the token that it returned has expired')
    const issuedMs = expiresAt === undefined && iat !== undefined ? iat : this.#ports.clock.wallMs()
    const lifeMs = Math.max(0, expiresMs - issuedMs)
    const renewalShare = RENEW_AT_LIFETIME_SHARE - RENEW_JITTER * uniform(this.#ports.random)
    return { text, expiresMs, renewMs: expiresMs - lifeMs * (1 - renewalShare) }
  }
}

/** @throws TypeError if the value is not a valid token. The message leaves the value out, because it is a secret. */
export function checkToken(token: unknown, subject: string): asserts token is string {
  if (typeof token !== 'string' || token === '') throw new TypeError(`${subject} is not a string`)
  if (!/^[\x21-\x7e]+$/.test(token))
    throw new TypeError(`${subject} has spaces or other characters that tokens never have`)
  if (token.length > TOKEN_BYTES_MAX)
    throw new TypeError(`${subject} is longer than ${TOKEN_BYTES_MAX} bytes`)
}

/** Reads when a JSON Web Token was issued and when it expires, in milliseconds since the Unix epoch. */
function jwtTimesOf(token: string): { iat?: number | undefined; exp?: number | undefined } {
  const [, payload, signature] = token.split('.')
  if (payload === undefined || signature === undefined) return {}
  try {
    const { iat, exp } = JSON.parse(Buffer.from(payload, 'base64url').toString()) as Record<string, unknown>
    return { iat: secondsToMs(iat), exp: secondsToMs(exp) }
  } catch {
    return {}
  }
}

function secondsToMs(seconds: unknown): number | undefined {
  return typeof seconds === 'number' && Number.isFinite(seconds) ? seconds * 1000 : undefined
}
