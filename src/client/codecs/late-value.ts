/** Signals that a value cannot be decrypted yet, because its master key must first be fetched from the key provider. */

import { CacheError } from '../../kernel/errors.ts'

/** Thrown by a codec. Callers that can wait fetch the key through it. To other callers it is a SERIALIZATION error. */
export class LateValue<T = unknown> extends CacheError {
  /** Fetches the key and resolves to the value. Call it at most once, and before the value's bytes are reused. */
  readonly later: () => Promise<T>
  /** Only fetches the key, for callers that decode the value again themselves. */
  readonly learn: () => Promise<unknown>

  constructor(message: string, later: () => Promise<T>, learn: () => Promise<unknown>) {
    super('SERIALIZATION', message)
    this.later = later
    this.learn = learn
  }

  map<U>(transform: (value: T) => U): LateValue<U> {
    return new LateValue(this.message, () => this.later().then(transform), this.learn)
  }
}
