/**
 * The position of the last record in a partition's log.
 */
export interface LogEnd {
  /** The partition epoch in which a primary logged the last record, or 0 for an empty log. */
  readonly epoch: number
  readonly sequence: number
}
