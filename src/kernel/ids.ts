/**
 * Identifiers shared by all layers. Branded types prevent mixing them up; at run time they are plain strings and
 * numbers.
 */

import type { Version } from './entry-version.ts'
import { invalidArgument } from './errors.ts'

declare const brand: unique symbol
type Brand<T, Name extends string> = T & { readonly [brand]: Name }

/** A node's configured name, unique in its cluster. */
export type NodeId = Brand<string, 'NodeId'>
/** The id of one run of a node's process: 64 random bits as 16 hex digits. Each restart generates a new id. */
export type Incarnation = Brand<string, 'Incarnation'>
/** 128 random bits as 32 hex digits, generated once when the cluster is created. */
export type ClusterId = Brand<string, 'ClusterId'>
/** Number of a region, assigned in the topology and never reused. */
export type RegionId = Brand<number, 'RegionId'>
/** The number of a committed topology, which starts at 1 and increases with each commit. */
export type Epoch = Brand<number, 'Epoch'>
/** A number that starts at 1 and increases whenever the partition's primary or in-sync set changes. */
export type PartitionEpoch = Brand<number, 'PartitionEpoch'>

export type { Version }

/** Negative, zero or positive when `a` is older than, equal to or newer than `b`. */
export function compareVersions(a: Version, b: Version): number {
  if (!isVersion(a) || !isVersion(b))
    throw invalidArgument('compareVersions needs two versions, such as the version of an awaited getEntry')
  return Number(a.partitionEpoch) - Number(b.partitionEpoch) || Number(a.sequence) - Number(b.sequence)
}

/** Also accepts numbers in the form of text, which is how a database may return a saved version. */
function isVersion(version: Version | undefined): boolean {
  const isNumeric = (part: unknown): boolean => typeof part !== 'symbol' && !Number.isNaN(Number(part))
  return isNumeric(version?.partitionEpoch) && isNumeric(version?.sequence)
}

/** The maximum number of nodes in cluster.yaml and in a test cluster. */
export const NODES_MAX = 100

/** A description of the names that `isName` accepts, for error messages. */
export const NAME_ALLOWED =
  '1 to 64 letters, digits, dots, hyphens and underscores, starting with a letter or digit'

/** Returns whether the text is a valid name for a node, group, region, site, job, alert or backup. */
export function isName(text: string): boolean {
  return /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/.test(text)
}
