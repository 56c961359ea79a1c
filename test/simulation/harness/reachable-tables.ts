/**
 * Finds every map, set and array ("table") that an object refers to, directly or through other objects. Private fields
 * are read with the inspector, so a new table is found without a change to its class. Tables that are reachable only
 * through a closure are not found.
 */

import { type Runtime, Session } from 'node:inspector'

export interface Table {
  /** The class and the field that lead to the table, such as `LogShipping.#peers`. */
  readonly name: string
  /** The keys of a map, the members of a set, or the indexes at which an array has a value. */
  readonly keys: readonly unknown[]
  readonly values: readonly unknown[]
}

export type Field = readonly [name: string, value: unknown]

export interface Reachable {
  readonly tables: readonly Table[]
  /** The public and private fields of each object that is not a table. */
  readonly fields: ReadonlyMap<unknown, readonly Field[]>
}

/** @param isOutside returns whether the search skips an object and does not follow its references */
export function reachableTables(root: object, isOutside: (object: object) => boolean): Reachable {
  const tables: Table[] = []
  const fields = new Map<object, Field[]>()
  const names = new Map<object, string>([[root, '']])
  const visit = (name: string, value: unknown): void => {
    if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) return
    if (!names.has(value) && !isOutside(value)) names.set(value, name)
  }
  const privateFields = new PrivateFields()
  for (const [object, name] of names) {
    if (object instanceof Map || object instanceof Set || Array.isArray(object)) {
      const entries = [...object.entries()].filter(
        ([, value]) => value !== undefined || !Array.isArray(object),
      )
      tables.push({ name, keys: entries.map(([key]) => key), values: entries.map(([, value]) => value) })
      for (const entry of entries) for (const part of entry) visit(`${name}[]`, part)
      continue
    }
    const className = object.constructor?.name ?? 'Object'
    const own = [...Object.entries(object), ...privateFields.of(object)]
    fields.set(object, own)
    for (const [field, value] of own) visit(`${className === 'Object' ? name : className}.${field}`, value)
  }
  privateFields.close()
  return { tables, fields }
}

/**
 * Reads the private fields of objects through the inspector. This works synchronously, because the inspector of the
 * current thread calls back before `post` returns.
 */
class PrivateFields {
  readonly #session = new Session()
  /** A shared object through which values are passed to the inspector and back. */
  readonly #exchange: { object?: object; values: unknown[] } = { values: [] }
  #exchangeId = ''
  readonly #classesWithoutAny = new Set<unknown>()

  constructor() {
    this.#session.connect()
    Reflect.set(globalThis, 'inspectorExchange', this.#exchange)
    this.#session.post('Runtime.evaluate', { expression: 'inspectorExchange' }, (_, { result }) => {
      this.#exchangeId = result.objectId ?? ''
    })
    Reflect.deleteProperty(globalThis, 'inspectorExchange')
  }

  of(object: object): Field[] {
    if (this.#classesWithoutAny.has(object.constructor)) return []
    this.#exchange.object = object
    const objectId = this.#call('function () { return this.object }', [])
    let fields: Runtime.PropertyDescriptor[] = []
    this.#session.post('Runtime.getProperties', { objectId, ownProperties: true }, (_, reply) => {
      fields = Reflect.get(reply, 'privateProperties') ?? []
    })
    if (fields.length === 0) this.#classesWithoutAny.add(object.constructor)
    const objects = fields.map(({ value }) => ({ objectId: value?.objectId }))
    this.#call('function (...values) { this.values = values }', objects)
    return fields.map(({ name, value }, i) => [name, this.#exchange.values[i] ?? value?.value])
  }

  close(): void {
    this.#session.disconnect()
  }

  /**
   * Makes the inspector call a function with `#exchange` as `this`.
   * @returns the inspector's id of the result
   */
  #call(functionDeclaration: string, values: Runtime.CallArgument[]): string {
    let resultId = ''
    const call: Runtime.CallFunctionOnParameterType = {
      objectId: this.#exchangeId,
      functionDeclaration,
      arguments: values,
    }
    this.#session.post('Runtime.callFunctionOn', call, (_, { result }) => {
      resultId = result.objectId ?? ''
    })
    return resultId
  }
}
