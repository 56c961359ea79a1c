import type { EntryDraft } from '../../engine/engine.ts'
import type { Effect } from './effects.ts'

/**
 * Copies a set operation from the log, decoded from `bytes`, into the draft from which the engine creates an entry. The
 * caller sets the partition, hash and version. For a large value, it sets `draft.large` after this call.
 */
export function fillDraft(draft: EntryDraft, effect: Effect, bytes: Uint8Array): void {
  draft.regionId = effect.regionId
  draft.key = bytes
  draft.keyStart = effect.keyStart
  draft.keyEnd = effect.keyEnd
  draft.codec = effect.codec
  draft.createdAtMs = effect.createdAtMs
  draft.stamp = effect.stamp
  draft.expiresAtMs = effect.expiresAtMs
  draft.ttlMs = effect.ttlMs
  draft.graceMs = effect.graceMs
  draft.valueEpoch = effect.valueEpoch
  draft.valueSequence = effect.valueSequence
  draft.tags = bytes
  draft.tagCount = effect.tagCount
  draft.tagsStart = effect.tagCount > 0 ? effect.tagsStart : 0
  draft.tagsEnd = effect.tagCount > 0 ? effect.tagsEnd : 0
  draft.large = undefined
  draft.value = bytes
  draft.valueStart = effect.staged ? 0 : effect.valueStart
  draft.valueEnd = effect.staged ? 0 : effect.valueEnd
}
