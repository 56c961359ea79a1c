/**
 * The position of the last record in a partition's log.
 */
export interface LogEnd {
  /** Epoch in which the last record was ordered; 0 for an empty log. */
  readonly epoch: number
  readonly sequence: number
}
