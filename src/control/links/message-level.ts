/**
 * Determines which nodes can read a control message, so that a node of an older release gets no message that it does
 * not understand.
 */

import { decodeValue } from '../../consensus/decided-value.ts'
import { decodeChanges } from '../../topology/change-codec.ts'
import type { TopologyChange } from '../../topology/changes.ts'
import { decodeTopology } from '../../topology/codec.ts'
import { levelOf, levelOfChange } from '../../topology/feature-levels/features.ts'
import { type LevelRange, SUPPORTED_LEVELS } from '../../wire/feature-levels.ts'
import type { ControlMessage } from '../../wire/peers/control-frames.ts'

/** Whether a node with these feature levels can read the message. It is decoded only for nodes of older releases. */
export function canRead(levels: LevelRange | undefined, message: ControlMessage): boolean {
  return levels === undefined || levels.max >= SUPPORTED_LEVELS.max || levelOfMessage(message) <= levels.max
}

/** The lowest feature level at which nodes can read the message. */
export function levelOfMessage(message: ControlMessage): number {
  switch (message.kind) {
    case 'propose':
      return levelOfChanges(decodeChanges(message.change))
    case 'accept':
    case 'decided':
    case 'fetched':
      return levelOfChanges(decodeValue(message.value).changes)
    case 'vote': {
      const accepted = message.vote.kind === 'promised' ? message.vote.accepted : undefined
      return accepted === undefined ? 1 : levelOfChanges(decodeValue(accepted.value).changes)
    }
    case 'record':
    case 'fetchedRecord':
    case 'found':
      return levelOf(decodeTopology(message.topology))
    default:
      return 1
  }
}

function levelOfChanges(changes: readonly TopologyChange[]): number {
  return Math.max(1, ...changes.map(levelOfChange))
}
