/**
 * A sweep rewrites or deletes the entries of a region, stale ones included, while the application keeps using them.
 * `reencrypt` and `removeOldVersions` are sweeps.
 *
 * Each write is conditional on the version that was read, so it never undoes a concurrent write, delete or
 * invalidation. The REWRITE operation replaces only the value, and preserves the expiry, tags and access roles.
 */

import { ByteReader } from '../../kernel/bytes.ts'
import { Codec, Flag, Opcode, RATE_LIMIT_MAGIC, ReadCode } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import type { Mutation } from '../calls/mutation.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { sendWrite } from '../calls/write-call.ts'
import type { RawValue } from '../codecs/raw-value.ts'
import { DeleteMutation } from '../operations/delete.ts'
import type { Entry } from '../operations/entry.ts'
import { readRawEntry } from '../operations/reads.ts'
import { SetMutation } from '../operations/set.ts'
import type { WriteOptions } from '../options/client-options.ts'
import { allAnswers } from '../searches/search.ts'

export type StoredEntry = Entry<RawValue>

const ATTEMPTS_MAX = 5

export class Sweep {
  readonly #calls: RegionCalls
  readonly #method: string
  readonly #options: WriteOptions | undefined

  constructor(calls: RegionCalls, method: string, options: WriteOptions | undefined) {
    this.#calls = calls
    this.#method = method
    this.#options = options
  }

  /**
   * Reads an entry and passes it to `modify`. Both steps are repeated if a concurrent write came between them.
   * @param modify resolves to `raced` if its conditional write failed
   * @returns the outcome of `modify`, `gone` if there is no entry, or `raced` if every attempt failed
   */
  async readAndModify<Outcome>(
    key: string,
    modify: (entry: StoredEntry) => Promise<Outcome | 'raced'>,
  ): Promise<Outcome | 'raced' | 'gone'> {
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      // Require a majority, because with `allowStale` alone an isolated node would answer.
      const entry = await readRawEntry(this.#calls, key, ReadCode.majority, this.#options, Flag.allowStale)
      const outcome = entry === undefined ? 'gone' : await modify(entry)
      if (outcome !== 'raced') return outcome
    }
    return 'raced'
  }

  /** Stores the value that the client's codec has just encoded. @returns false if the entry has changed */
  rewrite(key: string, { valueVersion }: StoredEntry): Promise<boolean> {
    const { core, defaults } = this.#calls
    const mutation = new SetMutation(Opcode.rewrite, this.#options, defaults)
    mutation.setValue(core.values, core.valueBytesMax, core.copies)
    mutation.setCondition({ valueVersion })
    return this.#write(key, mutation)
  }

  /** @returns false if the entry has changed */
  delete(key: string, { valueVersion, stale }: StoredEntry): Promise<boolean> {
    const mutation = new ConditionalDelete(this.#options, this.#calls.defaults)
    // The node treats a stale entry as absent when it checks a delete's condition, so the version cannot be compared. A
    // newer value that has already become stale is therefore deleted too.
    mutation.setCondition(stale ? 'absent' : { valueVersion })
    return this.#write(key, mutation)
  }

  #write(key: string, mutation: Mutation): Promise<boolean> {
    return sendWrite(this.#calls, this.#method, key, mutation, this.#options) as Promise<boolean>
  }
}

/** A delete that resolves to whether its condition held. The usual result would be false for a deleted stale entry. */
class ConditionalDelete extends DeleteMutation {
  override readResult(...result: Parameters<DeleteMutation['readResult']>): boolean {
    super.readResult(...result)
    return result[0] !== Status.conditionFailed
  }
}

/** Visits up to `batchSize` keys at a time. After an error, it waits for the running visits before it rejects. */
export async function visitInBatches(
  keys: AsyncIterable<string>,
  batchSize: number,
  visit: (key: string) => Promise<void>,
  afterBatch?: () => Promise<void>,
): Promise<void> {
  const batch: string[] = []
  const visitBatch = async (): Promise<void> => {
    // Remove duplicates, because the scan can return a key twice while its entry is being reloaded.
    await allAnswers([...new Set(batch.splice(0))].map(visit))
    await afterBatch?.()
  }
  for await (const key of keys) if (batch.push(key) === batchSize) await visitBatch()
  await visitBatch()
}

/** Whether the value is a counter or a rate limit. Nodes interpret those bytes, so a sweep must not change them. */
export function isCounterOrRateLimit({ codec, bytes }: RawValue): boolean {
  if (codec === Codec.counter) return true
  return codec === Codec.bytes && bytes.length >= 4 && new ByteReader(bytes).uint32() === RATE_LIMIT_MAGIC
}
