/**
 * The features of one client, such as locks or subscriptions. A feature is a function that builds its state. It runs
 * when the feature is first used, so the core knows none of them and an unused one costs nothing.
 */

/** What the state of a feature may do when its client or its cluster ends. */
export interface FeatureHooks {
  /** The client has adopted a cluster that was created anew. */
  clusterReplaced?(): void
  /** Called by `close({ drain: true })` to stop work that would never end by itself. */
  drain?(): void
  /**
   * Finishes work that must not be lost, within a deadline of its own. The client waits for all of these hooks before
   * it closes anything, so they may use its connections and its other features.
   */
  beforeClose?(): Promise<void>
  /** Releases what the feature holds. The connections close right afterwards. */
  close?(): void
}

export class Features<Core> {
  readonly #core: Core
  readonly #open = new Map<unknown, FeatureHooks>()

  constructor(core: Core) {
    this.#core = core
  }

  /**
   * Returns a feature's state, which is built on first use. `open` is the lookup key, so pass the same function each
   * time.
   */
  get<T extends object>(open: (core: Core) => T): T {
    let state = this.#open.get(open)
    if (state === undefined) {
      state = open(this.#core)
      this.#open.set(open, state)
    }
    return state as T
  }

  clusterReplaced(): void {
    for (const state of this.#open.values()) state.clusterReplaced?.()
  }

  drain(): void {
    for (const state of this.#open.values()) state.drain?.()
  }

  /**
   * Closes every feature, then runs `last`. Both happen synchronously if no feature has a `beforeClose` hook.
   * @throws what a `beforeClose` threw
   */
  async close(last: () => Promise<void>): Promise<void> {
    const finishing = [...this.#open.values()].filter((state) => state.beforeClose !== undefined)
    const ends =
      finishing.length === 0
        ? []
        : await Promise.allSettled(finishing.map(async (state) => state.beforeClose?.()))
    for (const state of this.#open.values()) state.close?.()
    await last()
    for (const end of ends) if (end.status === 'rejected') throw end.reason
  }
}
