/** Describes what a call removes, so that the client can repeat the removal without the call. */

export interface Removal {
  readonly kind: 'key' | 'tag' | 'pattern' | 'clear'
  /** The key, tag or pattern, without the client's key prefix. It is empty for a `clear`. */
  readonly name: string
  /** How long the removed entries may still be served as stale ones. With 0 they are gone at once. */
  readonly staleMs: number
}

/** The event `removalLost`: a removal that failed in an outage will not be repeated, so old values may remain. */
export interface LostRemoval extends Pick<Removal, 'kind' | 'name'> {
  readonly region: string
  /**
   * - `limit`: the client already remembers as many removals as it can.
   * - `refused`: the cluster has refused the repeat.
   * - `closed`: the client was closed before it could reach the cluster.
   */
  readonly reason: 'limit' | 'refused' | 'closed'
}
