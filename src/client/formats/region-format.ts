/**
 * Validates and migrates values according to a region's options `schema`, `serializer`, `version` and `migrate`.
 *
 * 1. The version is stored with the value, not in the key. So a write or delete affects readers of every version.
 * 2. A read migrates the value only in memory. So it cannot undo a write, and older processes can still read the entry.
 * 3. A read returns only values of its own version, or older values that `migrate` has converted.
 * 4. The schema's input is stored, and reads return its output. So a schema's transformation is never applied twice.
 */

import type { ClientCore } from '../client-core.ts'
import { type ValueFormat, ValueMismatch, versionMismatchError } from '../codecs/value-format.ts'
import { type RegionOptions, versionNumber } from '../options/region-options.ts'
import { requireSync, type StandardSchema, validate } from './standard-schema.ts'

/** Returns the format for validated options, or undefined if they have no schema, serializer or version. */
export function formatOf(core: ClientCore, options: RegionOptions): ValueFormat | undefined {
  const { schema, serializer, version } = options
  if (schema === undefined && serializer === undefined && version === undefined) return undefined
  return new RegionFormat(formatIdOf(core, options), options)
}

/**
 * Returns an id that is equal for options which read values in the same way.
 * @param dependencies further objects on which the decoded values depend
 */
export function formatIdOf(core: ClientCore, options: RegionOptions, ...dependencies: object[]): string {
  const { schema, serializer, version, migrate } = options
  const ids = core.features.get(objectIds)
  return [schema, serializer, version, migrate, ...dependencies]
    .map((part) => (part === undefined || typeof part === 'string' ? part : ids.of(part)))
    .join()
}

export class RegionFormat implements ValueFormat {
  readonly id: string
  readonly serializer: ValueFormat['serializer']
  readonly version: number
  readonly #schema: StandardSchema | undefined
  readonly #migrations: ReadonlyMap<number, (oldValue: never) => unknown>

  constructor(id: string, { schema, serializer, version = 'v0', migrate = {} }: RegionOptions) {
    this.id = id
    this.serializer = serializer
    this.version = versionNumber(version)
    this.#schema = schema
    this.#migrations = new Map(Object.entries(migrate).map(([from, run]) => [versionNumber(from), run]))
  }

  check(value: unknown): unknown {
    return this.#schema === undefined ? value : validate(this.#schema, value)
  }

  read(version: number, decode: () => unknown): unknown {
    const value = version === this.version ? decode() : this.migrate(version, decode)
    // A stored `undefined` says that a loader found nothing.
    return value === undefined ? undefined : this.check(value)
  }

  /** Converts a value of another version. @throws ValueMismatch */
  migrate(version: number, decode: () => unknown): unknown {
    const convert = this.#migrations.get(version)
    if (convert === undefined) throw versionMismatchError(version, this.version)
    const oldValue = decode()
    if (oldValue === undefined) return undefined
    let value: unknown
    try {
      // Only the application knows the type of its older values.
      value = convert(oldValue as never)
    } catch (cause) {
      throw new ValueMismatch(`migrate.v${version} threw: ${String(cause)}`, cause)
    }
    if (value === undefined) throw new ValueMismatch(`migrate.v${version} returned undefined`)
    return requireSync(value, `migrate.v${version} is asynchronous`)
  }
}

/** Gives each object a number by identity, so that handles with the same options share near-cache entries and loads. */
function objectIds(): { of(part: object): number } {
  const ids = new WeakMap<object, number>()
  let count = 0
  return {
    of(part) {
      const id = ids.get(part) ?? ++count
      ids.set(part, id)
      return id
    },
  }
}
