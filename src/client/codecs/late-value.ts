/** A value that can't be decoded yet: the process is asking its key provider for the key that it names. */

import { CacheError } from '../../kernel/errors.ts'

/** An error like any other to those who can't wait. */
export class LateValue<T = unknown> extends CacheError {
  /** Call it before the bytes of the value are reused, and at most once. */
  readonly later: () => Promise<T>
  /** In place of `later`, for those who decode the value again: resolves once the provider has been asked. */
  readonly learn: () => Promise<unknown>

  constructor(message: string, later: () => Promise<T>, learn: () => Promise<unknown>) {
    super('SERIALIZATION', message)
    this.later = later
    this.learn = learn
  }

  map<U>(change: (value: T) => U): LateValue<U> {
    return new LateValue(this.message, () => this.later().then(change), this.learn)
  }
}
