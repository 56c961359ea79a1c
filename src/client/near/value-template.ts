/**
 * Makes copies of a value of plain objects and arrays, ten times as fast as decoding it.
 *
 * A template holds a shallow copy of one object or array, and a nested template for each member that is an object.
 */

import { isImmutable } from './shared-values.ts'

/** Deeper values are decoded again for each copy. */
const DEPTH_MAX = 32

export class ValueTemplate {
  readonly #source: object
  readonly #names: readonly (string | number)[]
  readonly #members: readonly ValueTemplate[]

  constructor(source: object, names: readonly (string | number)[], members: readonly ValueTemplate[]) {
    this.#source = source
    this.#names = names
    this.#members = members
  }

  copy(): object {
    const source = this.#source
    const copy = (Array.isArray(source) ? source.slice() : { ...source }) as Record<string | number, unknown>
    const names = this.#names
    for (let i = 0; i < names.length; i++)
      copy[names[i] as string | number] = (this.#members[i] as ValueTemplate).copy()
    return copy
  }
}

/** Returns undefined if a template cannot copy the value, as with a Date, a Map or an object that occurs twice. */
export function templateOf(
  value: object,
  seen: Set<object> = new Set(),
  depth = 0,
): ValueTemplate | undefined {
  if (depth === DEPTH_MAX || seen.has(value)) return undefined
  seen.add(value)
  const isArray = Array.isArray(value)
  if (Object.getPrototypeOf(value) !== (isArray ? Array.prototype : Object.prototype)) return undefined
  const entries = Object.entries(value)
  if (isArray && entries.length !== value.length) return undefined
  const source = (isArray ? value.slice() : { ...value }) as Record<string | number, unknown>
  const names: (string | number)[] = []
  const members: ValueTemplate[] = []
  for (const [name, member] of entries) {
    if (isImmutable(member)) continue
    const template = name === '__proto__' ? undefined : templateOf(member as object, seen, depth + 1)
    if (template === undefined) return undefined
    // The placeholder preserves the order of members without retaining an object that the application owns.
    source[name] = undefined
    names.push(isArray ? Number(name) : name)
    members.push(template)
  }
  return new ValueTemplate(source, names, members)
}
