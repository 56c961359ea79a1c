/**
 * Warns of loaders that return instances of classes. The caller that ran the loader gets the instance, but a later hit
 * has no methods, so the application fails only once the value is cached.
 */

import { quoteKey } from '../../kernel/errors.ts'
import { classOf, formOf, prototypesOf, toBuiltInLeaf } from '../codecs/value-form.ts'
import type { ConnectionStatus } from '../connection/connection-status.ts'

/** The search runs for each loaded value, so it looks at only this many members, and at the first items of a list. */
const MEMBERS_MAX = 256
const ITEMS_MAX = 2

export function warnOfLostMethods(status: ConnectionStatus, key: string, value: unknown): void {
  const parts = [value]
  for (const part of parts) {
    if (typeof part !== 'object' || part === null) continue
    const form = formOf(part)
    const name = form === 'instance' ? nameIfMethodsAreLost(part) : undefined
    if (name !== undefined)
      status.warnOnce(
        `class ${name}`,
        `the loader of ${quoteKey(key)} returned an instance of ${name}, which will have no methods when it is read from the cache: return plain data, and create the instance from the result of getOrSet`,
      )
    else if (form === 'record' || (form === 'instance' && !ArrayBuffer.isView(part))) addMembers(parts, part)
    else if (Array.isArray(part) || part instanceof Set || part instanceof Map) addItems(parts, part.values())
  }
}

function addMembers(parts: unknown[], record: object): void {
  for (const name in record) {
    if (parts.length >= MEMBERS_MAX) return
    // Reading the descriptor does not run the application's getters.
    parts.push(Object.getOwnPropertyDescriptor(record, name)?.value)
  }
}

function addItems(parts: unknown[], items: Iterator<unknown>): void {
  for (let i = 0; i < ITEMS_MAX && parts.length < MEMBERS_MAX; i++) parts.push(items.next().value)
}

function nameIfMethodsAreLost(instance: object): string | undefined {
  if (toBuiltInLeaf(instance) !== undefined) return undefined
  const prototypes = prototypesOf(instance)
  if (prototypes.every((prototype) => Reflect.ownKeys(prototype).every((name) => name === 'constructor')))
    return undefined
  return prototypes.map((prototype) => classOf(prototype)?.name).find(Boolean) ?? 'a class without a name'
}
