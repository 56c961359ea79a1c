/**
 * Collects the results of the entries of an `mset`, and decides how the call ends. The call resolves only if every
 * entry was stored. Otherwise it rejects with the most serious failure, and that error has the result for each key.
 */

import { CacheError, ERROR_KINDS, hasUnknownOutcome, quoteKey, toCacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { errorOfCall } from '../calls/call-error.ts'

/** Stands for the result of an entry that has none yet. */
const PENDING: Version = { partitionEpoch: 0, sequence: 0 }

export class MsetResults {
  readonly #byKey = new Map<string, Version | CacheError>()
  readonly #keepsFailures: boolean
  #storedCount = 0
  #worstFailure: CacheError | undefined

  /** If a key occurs twice, its last result counts. With `keepsFailures`, a version does not replace an error. */
  constructor({ keepsFailures = false }: { readonly keepsFailures?: boolean } = {}) {
    this.#keepsFailures = keepsFailures
  }

  /** Reserves the place of a key, so that the results keep the order of the entries. */
  reserve(key: string): void {
    this.#byKey.set(key, PENDING)
  }

  /** Records the result of one entry. */
  record(key: string, result: Version | CacheError): void {
    if (!(result instanceof CacheError)) {
      if (!this.#keepsFailures || !(this.#byKey.get(key) instanceof CacheError)) this.#byKey.set(key, result)
      this.#storedCount++
      return
    }
    const failure = errorOfCall(result, { operation: 'mset', key })
    this.#byKey.set(key, failure)
    if (!this.#isWorstFailure(failure)) return
    const entry = failure.key === undefined ? 'an entry' : quoteKey(failure.key)
    const message = `mset failed for ${entry} (error.results has the result for each key): ${failure.message}`
    this.#worstFailure = errorOfCall(failure, { operation: 'mset', message })
  }

  /** Waits for the `mset` of a part of the entries, which have these keys, and records its results. */
  async recordPart(keys: readonly string[], part: Promise<ReadonlyMap<string, Version>>): Promise<void> {
    try {
      for (const [key, version] of await part) this.#byKey.set(key, version)
      this.#storedCount += keys.length
    } catch (thrown) {
      const error = toCacheError(thrown)
      for (const key of keys) this.#byKey.set(key, error.results?.get(key) ?? error)
      this.#storedCount += error.done ?? 0
      if (this.#isWorstFailure(error)) this.#worstFailure = error
    }
  }

  /** Returns the version of each key. @throws CacheError if an entry was not stored */
  versions(): Map<string, Version> {
    if (this.#worstFailure === undefined) return this.#byKey as Map<string, Version>
    throw errorOfCall(this.#worstFailure, {
      operation: 'mset',
      done: this.#storedCount,
      results: this.#byKey,
    })
  }

  /** Returns the error of a call whose list could not be read to its end, with the number of entries stored so far. */
  interruptedBy(error: unknown): CacheError {
    return errorOfCall(toCacheError(error), { operation: 'mset', done: this.#storedCount })
  }

  #isWorstFailure(error: CacheError): boolean {
    return this.#worstFailure === undefined || severityOf(error) > severityOf(this.#worstFailure)
  }
}

/** Returns the result for each key of an `mset`, also if entries failed. Rejects if the call itself was invalid. */
export async function resultsOfMset(
  call: Promise<ReadonlyMap<string, Version>>,
): Promise<ReadonlyMap<string, Version | CacheError>> {
  try {
    return await call
  } catch (error) {
    if (error instanceof CacheError && error.results !== undefined) return error.results
    throw error
  }
}

/**
 * Ranks the failures of entries, so that the code of the call's error holds for the whole call: a retryable code means
 * that no entry is in doubt or invalid, and CONDITION_FAILED means that nothing else has failed.
 */
function severityOf({ code }: CacheError): number {
  if (code === 'CONDITION_FAILED') return 0
  if (ERROR_KINDS[code].retryable) return 1
  return hasUnknownOutcome(code) ? 3 : 2
}
