/**
 * Finds the getters that an object would lose when it is stored. A lost method throws when it is called, but a lost
 * getter silently reads as `undefined`, so such an object is refused.
 *
 * A getter is kept if it is an own enumerable member, whose value is stored, or if the class as which the object is read
 * back has it, such as `size` of a Map. Getters named by symbols describe a class and not its data, and are ignored.
 */

import { builtInOf } from './built-ins.ts'
import { type Form, isErrorOfClass, prototypesOf, toBuiltInLeaf } from './value-form.ts'

const RESTORED_PROTOTYPES: Partial<Readonly<Record<Form, object>>> = {
  array: Array.prototype,
  map: Map.prototype,
  set: Set.prototype,
  regExp: RegExp.prototype,
  arrayBuffer: ArrayBuffer.prototype,
  dataView: DataView.prototype,
}

/** Searches the parts of one value. Each class is examined once, because a list often has many instances of it. */
export class LostGetters {
  readonly #namesByPrototype = new Map<object, readonly string[]>()

  /** Returns the name of a getter that the object would lose, if there is one. */
  find(value: object, form: Form): string | undefined {
    if (form === 'record') return undefined
    const inherited = this.#inheritedNames(value, form)
    // Only these two forms are searched for own getters. Listing the names of an array would list every index.
    const hasFewMembers = form === 'error' || (form === 'instance' && !ArrayBuffer.isView(value))
    const names = hasFewMembers ? [...inherited, ...hiddenGetterNames(value)] : inherited
    // V8 defines the `stack` of an error as a getter. It is stored with the name and the message.
    return names.find((name) => !isEnumerable(value, name) && !(form === 'error' && name === 'stack'))
  }

  #inheritedNames(value: object, form: Form): readonly string[] {
    const prototype = Object.getPrototypeOf(value) as object
    if (prototype === RESTORED_PROTOTYPES[form]) return []
    let names = this.#namesByPrototype.get(prototype)
    if (names === undefined) {
      const restored = restoredPrototypeOf(value, form)
      names = prototypesOf(value)
        .flatMap((owner) => Object.getOwnPropertyNames(owner).filter((name) => isGetter(owner, name)))
        .filter((name) => !(name in restored))
      this.#namesByPrototype.set(prototype, names)
    }
    return names
  }
}

/** Returns the prototype that the object has when it is read back, or one with the same getters. */
function restoredPrototypeOf(value: object, form: Form): object {
  if (form === 'error')
    return isErrorOfClass(value, 'DOMException') ? DOMException.prototype : Error.prototype
  return (
    RESTORED_PROTOTYPES[form] ??
    builtInOf(value)?.prototype() ??
    Object.getPrototypeOf(toBuiltInLeaf(value) ?? {})
  )
}

function hiddenGetterNames(value: object): string[] {
  return Object.getOwnPropertyNames(value).filter(
    (name) => !isEnumerable(value, name) && isGetter(value, name),
  )
}

function isGetter(owner: object, name: string): boolean {
  return Object.getOwnPropertyDescriptor(owner, name)?.get !== undefined
}

function isEnumerable(value: object, name: string): boolean {
  return Object.prototype.propertyIsEnumerable.call(value, name)
}
