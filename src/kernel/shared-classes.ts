/**
 * A process may load both ringcache and ringcache-client, and then has two copies of each class. This module makes
 * `instanceof` true for the instances of either copy.
 */

const ordinaryHasInstance = Function.prototype[Symbol.hasInstance]

/**
 * Marks the instances of `type` with a symbol that all copies of the package share. A subclass keeps the ordinary
 * `instanceof`, unless it is shared too. Decoded values cannot have symbols, so they never pass for an instance.
 */
export function shareClass(type: { readonly prototype: object }, name: string): void {
  const mark = Symbol.for(`ringcache ${name}`)
  Object.defineProperty(type.prototype, mark, { value: true })
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      if (this !== type) return ordinaryHasInstance.call(this, value)
      return typeof value === 'object' && value !== null && mark in value
    },
  })
}
