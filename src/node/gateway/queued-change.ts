/**
 * Holds a change that waits in the outbox of a Watch stream. The object in which the client delivers a change takes
 * over a kilobyte. This one takes about a quarter of that, so a slow watcher can fall further behind within the budget.
 */

import { RawValue } from '../../client/codecs/raw-value.ts'
import type { PositionSnapshot } from '../../client/watches/position-history.ts'
import type { Change } from '../../client/watches/watch.ts'
import { ALLOWANCE_BYTES } from '../../kernel/memory/connection-budget.ts'
import { freeBytes } from '../../kernel/memory/free-buffer.ts'
import type { ChangeTypeName, WatchReply } from '../../wire/services/cache-streams.ts'
import type { Content, Queued } from './outbox.ts'
import type { SharedChanges } from './shared-changes.ts'
import { growthBytes, tryValueMessage } from './value-message.ts'

/** Values up to this size are kept as strings, because the objects of a byte array take over 200 bytes. */
const STRING_BYTES_MAX = 2048

const CHANGE_TYPES: Readonly<Record<Exclude<Change['type'], 'missed'>, ChangeTypeName>> = {
  set: 'CHANGE_SET',
  delete: 'CHANGE_DELETE',
  expire: 'CHANGE_EXPIRE',
  evict: 'CHANGE_EVICT',
}

/** What all changes of one stream have in common. */
export interface WatchStream {
  readonly acceptLz4: boolean
  readonly valueBytesMax: number
  readonly sharedChanges: SharedChanges
}

export class QueuedChange implements Queued {
  readonly content: Content
  readonly growthBytes: number
  readonly position: PositionSnapshot
  readonly #stream: WatchStream
  /** It is undefined for a gap. */
  readonly #type: ChangeTypeName | undefined
  readonly #key: string
  readonly #codec: number
  readonly #value: string | Uint8Array | undefined

  constructor(change: Change<RawValue>, position: PositionSnapshot, stream: WatchStream) {
    const { acceptLz4, valueBytesMax, sharedChanges } = stream
    const value = change.type === 'set' ? change.value : undefined
    const storedBytes = value?.bytes.length ?? 0
    this.position = position
    this.#stream = stream
    this.#type = change.type === 'missed' ? undefined : CHANGE_TYPES[change.type]
    this.#key = change.type === 'missed' ? '' : change.key
    this.#codec = value?.codec ?? 0
    this.growthBytes = value === undefined ? 0 : growthBytes(value, acceptLz4, valueBytesMax)
    if (value === undefined || storedBytes + this.growthBytes <= ALLOWANCE_BYTES) {
      this.content = { bytes: this.#key.length + storedBytes, queueCount: 0 }
      this.#value =
        value && (storedBytes > STRING_BYTES_MAX ? value.bytes : Buffer.from(value.bytes).toString('latin1'))
      return
    }
    const shared = sharedChanges.share(this.#key, value, acceptLz4)
    // Drop this watch's copy of the value, because the budget counts only one.
    if (shared.value !== value) freeBytes(value.bytes)
    this.content = shared
    this.#value = shared.value.bytes
  }

  /** Only the content that `SharedChanges` returns has a value. */
  get isShared(): boolean {
    return 'value' in this.content
  }

  make(keepsLz4?: true): WatchReply {
    const { acceptLz4, valueBytesMax } = this.#stream
    const { cursor } = this.position
    if (this.#type === undefined) return { gap: {}, cursor }
    const typeAndKey = { type: this.#type, key: this.#key }
    if (this.#value === undefined) return { change: typeAndKey, cursor }
    const bytes = typeof this.#value === 'string' ? Buffer.from(this.#value, 'latin1') : this.#value
    const value = tryValueMessage(new RawValue(this.#codec, bytes), keepsLz4 ?? acceptLz4, valueBytesMax)
    return value === undefined ? { gap: {}, cursor } : { change: { ...typeAndKey, value }, cursor }
  }
}
