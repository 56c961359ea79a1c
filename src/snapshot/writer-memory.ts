/**
 * The large buffers of a snapshot writer. A backup has one writer for each part, and these take over the buffers one
 * after another, because only a full garbage collection would free them.
 */

import { ByteWriter } from '../kernel/bytes.ts'
import { LiveTerms } from './live-terms.ts'
import { newArena } from './record-pipe.ts'

const BATCH_BYTES = 320 * 1024

export class WriterMemory {
  readonly arena: Uint8Array = newArena()
  /** The hashes of the current partition's live entries. */
  readonly terms: LiveTerms = new LiveTerms()
  readonly #batches: ByteWriter[] = []

  /** Returns the buffer for a writer's batch of entries with this number. The writer leaves it empty when it ends. */
  batch(index: number): ByteWriter {
    this.#batches[index] ??= new ByteWriter(BATCH_BYTES)
    return this.#batches[index]
  }
}
