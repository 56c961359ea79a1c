/**
 * Implements `reencrypt`, for key rotation. It encrypts every value of a region with the first master key in
 * `encryption.keys`, so that the older keys can be removed. Values are not deserialized, so any serializer works.
 */

import {
  CacheError,
  type ErrorCode,
  invalidArgument,
  quoteKey,
  serializationError,
} from '../../kernel/errors.ts'
import { checkType, numberIn } from '../../kernel/option-checks.ts'
import { Throttle } from '../../kernel/timing/throttle.ts'
import { Codec } from '../../wire/operations.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { EncryptingCodec } from '../codecs/encrypting-codec.ts'
import type { ReencryptOptions, ReencryptProgress } from '../options/methods.ts'
import type { Scan } from '../searches/scan.ts'
import { scanIncludingStale } from '../searches/thorough-scan.ts'
import { isCounterOrRateLimit, type StoredEntry, Sweep, visitInBatches } from './sweep.ts'

const ENTRIES_PER_SECOND_DEFAULT = 5000
/** Limits the number of values that are in memory at the same time. */
const CONCURRENT_ENTRIES = 32
/** At low rates the batches are made smaller, so that pauses stay short and an abort is noticed soon. */
const BATCHES_PER_SECOND_MIN = 10
const PROGRESS_INTERVAL_MS = 1000
const LISTED_FAILURES_MAX = 10
/** Errors that concern one entry. All others end the call. */
const ENTRY_ERRORS: ReadonlySet<ErrorCode> = new Set([
  'SERIALIZATION',
  'VALUE_TOO_LARGE',
  'PERMISSION_DENIED',
])

export async function reencrypt(
  calls: RegionCalls,
  options: ReencryptOptions = {},
): Promise<ReencryptProgress> {
  const { values } = calls.core
  if (!(values instanceof EncryptingCodec))
    throw invalidArgument('this client has no keys: connect with the option `encryption`')
  const reencryption = new Reencryption(calls, values, options)
  await values.readKeys()
  const report = await reencryption.run()
  const [first] = report.failures
  if (first === undefined) return report
  throw new CacheError(
    'INCOMPLETE',
    `${report.failed} of ${report.scanned} entries could not be re-encrypted, such as ${quoteKey(first.key)} (${first.error.message}): keep the old keys until these entries are deleted or another run succeeds`,
    { key: first.key, cause: first.error, report },
  )
}

class Reencryption {
  readonly #calls: RegionCalls
  readonly #codec: EncryptingCodec
  readonly #encryptsPlain: boolean
  readonly #sweep: Sweep
  readonly #scan: Scan
  readonly #batchSize: number
  readonly #throttle: Throttle
  readonly #onProgress: ReencryptOptions['onProgress']
  readonly #counts = { reencrypted: 0, current: 0, gone: 0, plain: 0, failed: 0 }
  readonly #failures: ReencryptProgress['failures'][number][] = []
  readonly #startMs: number
  readonly #fractionDoneAtStart: number
  /** The scan position before which all entries are done. `share` is the completed fraction of the scan. */
  #checkpoint: Pick<Scan, 'cursor' | 'share'>
  #lastReportMs: number

  constructor(calls: RegionCalls, codec: EncryptingCodec, options: ReencryptOptions) {
    const { encryptPlain = false, rate = ENTRIES_PER_SECOND_DEFAULT, onProgress } = options
    numberIn(rate, 'rate', 1)
    checkType(encryptPlain, 'encryptPlain', 'boolean')
    if (onProgress !== undefined) checkType(onProgress, 'onProgress', 'function')
    this.#calls = calls
    this.#batchSize = Math.min(CONCURRENT_ENTRIES, Math.ceil(rate / BATCHES_PER_SECOND_MIN))
    this.#throttle = new Throttle(rate)
    this.#onProgress = onProgress
    this.#codec = codec
    this.#encryptsPlain = encryptPlain
    // Write to a quorum, so that a failover cannot bring back a value whose master key has been removed.
    this.#sweep = new Sweep(calls, 'reencrypt', { ...options, durability: 'quorum' })
    this.#scan = scanIncludingStale(calls, 'reencrypt', options)
    this.#checkpoint = { cursor: this.#scan.cursor, share: this.#scan.share }
    this.#fractionDoneAtStart = this.#checkpoint.share
    this.#startMs = calls.core.clock.nowMs()
    this.#lastReportMs = this.#startMs
  }

  async run(): Promise<ReencryptProgress> {
    try {
      await visitInBatches(
        this.#scan,
        this.#batchSize,
        (key) => this.#visit(key),
        () => this.#afterBatch(),
      )
      return this.#progress()
    } finally {
      this.#onProgress?.(this.#progress())
    }
  }

  async #afterBatch(): Promise<void> {
    const { core } = this.#calls
    this.#checkpoint = { cursor: this.#scan.cursor, share: this.#scan.share }
    const nowMs = core.clock.nowMs()
    if (nowMs - this.#lastReportMs >= PROGRESS_INTERVAL_MS) {
      this.#lastReportMs = nowMs
      this.#onProgress?.(this.#progress())
    }
    const waitMs = this.#throttle.waitMs(nowMs)
    if (waitMs > 0) await core.pause(waitMs)
  }

  async #visit(key: string): Promise<void> {
    this.#throttle.spend(1, this.#calls.core.clock.nowMs())
    try {
      const outcome = await this.#sweep.readAndModify(key, (entry) => this.#reencryptEntry(key, entry))
      if (outcome === 'raced')
        throw serializationError(
          'another process keeps writing this entry without the first key: give the keys to all processes',
        )
      this.#counts[outcome]++
    } catch (cause) {
      const error = this.#calls.failure(cause, 'reencrypt', key)
      if (!ENTRY_ERRORS.has(error.code)) throw error
      if (this.#counts.failed++ < LISTED_FAILURES_MAX) this.#failures.push({ key, error })
    }
  }

  /** @throws CacheError SERIALIZATION if the value can't be decrypted, and the errors of any write */
  async #reencryptEntry(
    key: string,
    entry: StoredEntry,
  ): Promise<'reencrypted' | 'current' | 'plain' | 'raced'> {
    const { value } = entry
    if (this.#codec.usesCurrentMasterKey(key, value)) return 'current'
    if (value.codec !== Codec.encrypted && (!this.#encryptsPlain || isCounterOrRateLimit(value)))
      return 'plain'
    this.#codec.reencrypt(this.#calls.region, key, value)
    return (await this.#sweep.rewrite(key, entry)) ? 'reencrypted' : 'raced'
  }

  #progress(): ReencryptProgress {
    const { reencrypted, current, gone, plain, failed } = this.#counts
    const { cursor, share } = this.#checkpoint
    const elapsedMs = this.#calls.core.clock.nowMs() - this.#startMs
    const fractionThisRun = share - this.#fractionDoneAtStart
    return {
      scanned: reencrypted + current + gone + plain + failed,
      reencrypted,
      plain,
      failed,
      failures: [...this.#failures],
      share,
      remainingMs: fractionThisRun > 0 ? Math.round((elapsedMs * (1 - share)) / fractionThisRun) : undefined,
      cursor,
    }
  }
}
