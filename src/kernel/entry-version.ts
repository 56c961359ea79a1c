/** The version of an entry. It has a module of its own, because both errors.ts and ids.ts need it. */

/** The position of a write in its partition's order. Versions of a key strictly increase and are never reused. */
export interface Version {
  readonly partitionEpoch: number
  readonly sequence: number
}
