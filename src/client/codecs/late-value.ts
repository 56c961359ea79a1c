/** Signals that a value cannot be decrypted yet, because its master key must first be fetched from the key provider. */

import { CacheError } from '../../kernel/errors.ts'
import { shareInternalClass } from '../other-package.ts'

/** Thrown by a codec. Callers that can wait fetch the key through it. To other callers it is a SERIALIZATION error. */
export class KeyFetchNeeded<T = unknown> extends CacheError {
  static {
    shareInternalClass(KeyFetchNeeded, 'KeyFetchNeeded')
  }

  /** Fetches the key and resolves to the value. Call it at most once, and before the value's bytes are reused. */
  readonly fetchKeyAndDecode: () => Promise<T>
  /** Only fetches the key, for callers that decode the value again themselves. */
  readonly fetchKey: () => Promise<unknown>

  constructor(message: string, later: () => Promise<T>, learn: () => Promise<unknown>) {
    super('SERIALIZATION', message)
    this.fetchKeyAndDecode = later
    this.fetchKey = learn
  }

  map<U>(transform: (value: T) => U): KeyFetchNeeded<U> {
    return new KeyFetchNeeded(this.message, () => this.fetchKeyAndDecode().then(transform), this.fetchKey)
  }
}
