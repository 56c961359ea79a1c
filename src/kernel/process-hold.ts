/** The interface for keeping the process alive while a result is awaited. */
export interface ProcessHold {
  /** The process stays alive until `release` has been called as often as `hold`. */
  hold(): void
  release(): void
}
