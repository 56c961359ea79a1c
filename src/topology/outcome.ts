/**
 * The result of applying a change: the new record, or why the change has no effect.
 */

import type { Topology } from './topology.ts'

export interface Refused {
  /** The reason for the refusal, which names the precondition that does not hold. */
  readonly refused: string
}

export type ChangeOutcome = Topology | Refused

export function refuse(reason: string): Refused {
  return { refused: reason }
}

export function isRefused(outcome: ChangeOutcome): outcome is Refused {
  return 'refused' in outcome
}
