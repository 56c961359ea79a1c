/**
 * Records which cluster issued a version, because a recreated cluster issues the same version numbers again.
 *
 * Applications must see a version as a plain object of two numbers, so the cluster id is hidden in a private field. A
 * non-enumerable property would hide it too, but takes ten times as long to add, which every `set` would pay.
 */

import type { Version } from '../../kernel/ids.ts'

/** Makes a subclass add its fields to the given object. */
class FieldHost {
  constructor(object: object) {
    // biome-ignore lint/correctness/noConstructorReturn: the only way to give a plain object a private field
    return object
  }
}

class ClusterIdField extends FieldHost {
  readonly #clusterId: string

  constructor(version: Version, clusterId: string) {
    super(version)
    this.#clusterId = clusterId
  }

  static of(version: Version): string | undefined {
    return #clusterId in version ? version.#clusterId : undefined
  }
}

export function newVersion(partitionEpoch: number, sequence: number, clusterId: string): Version {
  const version = { partitionEpoch, sequence }
  new ClusterIdField(version, clusterId)
  return version
}

/** Returns the id of the cluster that issued the version, or undefined if the application has copied the object. */
export function clusterOf(version: Version): string | undefined {
  return ClusterIdField.of(version)
}
