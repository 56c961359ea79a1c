/**
 * A near cache gives each caller its own copy of a value. For plain objects and arrays, copying from a template is ten
 * times as fast as decoding the value again.
 *
 * A template holds a shallow copy of one object or array, and a nested template for each member that is an object.
 */

import { isImmutable } from './shared-values.ts'

/** Deeper values are decoded again for each copy. */
const DEPTH_MAX = 32

export class ValueTemplate {
  readonly #shallowCopy: object
  readonly #nestedKeys: readonly (string | number)[]
  readonly #nestedTemplates: readonly ValueTemplate[]

  constructor(
    source: object,
    nestedKeys: readonly (string | number)[],
    nestedTemplates: readonly ValueTemplate[],
  ) {
    this.#shallowCopy = source
    this.#nestedKeys = nestedKeys
    this.#nestedTemplates = nestedTemplates
  }

  copy(): object {
    const source = this.#shallowCopy
    const copy = (Array.isArray(source) ? source.slice() : { ...source }) as Record<string | number, unknown>
    const nestedKeys = this.#nestedKeys
    for (let i = 0; i < nestedKeys.length; i++)
      copy[nestedKeys[i] as string | number] = (this.#nestedTemplates[i] as ValueTemplate).copy()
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
  const nestedKeys: (string | number)[] = []
  const nestedTemplates: ValueTemplate[] = []
  for (const [name, member] of entries) {
    if (isImmutable(member)) continue
    const template = name === '__proto__' ? undefined : templateOf(member as object, seen, depth + 1)
    if (template === undefined) return undefined
    // The placeholder preserves the order of members without retaining an object that the application owns.
    source[name] = undefined
    nestedKeys.push(isArray ? Number(name) : name)
    nestedTemplates.push(template)
  }
  return new ValueTemplate(source, nestedKeys, nestedTemplates)
}
