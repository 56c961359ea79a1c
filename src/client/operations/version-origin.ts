/**
 * A cluster that is created anew gives the same version numbers again, so a version remembers its cluster.
 *
 * It stays a plain object of two numbers: the cluster is in a private field that is added to it. Every `set` returns a
 * version, and a hidden property would take ten times as long to add.
 */

import type { Version } from '../../kernel/ids.ts'

/** Makes a subclass add its fields to the given object. */
class Given {
  constructor(object: object) {
    // biome-ignore lint/correctness/noConstructorReturn: the only way to give a plain object a private field
    return object
  }
}

class Origin extends Given {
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
  new Origin(version, clusterId)
  return version
}

/** The cluster that gave the version; undefined for a copy. */
export function clusterOf(version: Version): string | undefined {
  return Origin.of(version)
}
