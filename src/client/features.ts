/**
 * The features of one client, such as locks or subscriptions. A feature is a function that builds its state. It runs
 * when the feature is first used, so the core knows none of them and an unused one costs nothing.
 */

/** Optional methods of a feature's state, which are called when the client closes or switches to a new cluster. */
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
  readonly #states = new Map<unknown, FeatureHooks>()

  constructor(core: Core) {
    this.#core = core
  }

  /**
   * Returns a feature's state, which is built on first use. `createState` is also the lookup key, so always pass the
   * same function.
   */
  get<T extends object>(createState: (core: Core) => T): T {
    let state = this.#states.get(createState)
    if (state === undefined) {
      state = createState(this.#core)
      this.#states.set(createState, state)
    }
    return state as T
  }

  clusterReplaced(): void {
    for (const state of this.#states.values()) state.clusterReplaced?.()
  }

  drain(): void {
    for (const state of this.#states.values()) state.drain?.()
  }

  /**
   * Closes every feature, then runs `closeClient`. Both happen synchronously if no feature has a `beforeClose` hook.
   * @throws what a `beforeClose` threw
   */
  async close(closeClient: () => Promise<void>): Promise<void> {
    const statesWithHook = [...this.#states.values()].filter((state) => state.beforeClose !== undefined)
    const results =
      statesWithHook.length === 0
        ? []
        : await Promise.allSettled(statesWithHook.map(async (state) => state.beforeClose?.()))
    for (const state of this.#states.values()) state.close?.()
    await closeClient()
    for (const result of results) if (result.status === 'rejected') throw result.reason
  }
}
