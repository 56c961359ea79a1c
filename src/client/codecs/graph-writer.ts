/**
 * Encodes as a graph (value-graph.ts) what plain MessagePack cannot represent: Map, Set, RegExp, Error, ArrayBuffer,
 * DataView, −0, strings with lone surrogates, sparse arrays, `__proto__` members, shared references, cycles, the
 * classes of built-ins.ts, and objects of another realm. It does not recurse, so depth costs no stack.
 *
 * Instances of other classes are written as the result of their `toJSON`, or else as their own enumerable members.
 * Functions, symbols and objects whose content or getters would be lost are refused, with their path in the error.
 */

import { types } from 'node:util'
import { CacheError } from '../../kernel/errors.ts'
import { type BuiltIn, builtInOf } from './built-ins.ts'
import { LostGetters } from './lost-getters.ts'
import { isLeafObject, isNegativeZero, isRegExpMatch } from './plain-value.ts'
import {
  getterRefusalOf,
  imitationRefusalOf,
  opaqueRefusalOf,
  pathStepTo,
  type Refusal,
  unconditionalRefusalOf,
  unstorableError,
} from './unstorable.ts'
import { type Form, formOf, isArrayPrototype, isErrorOfClass, toBuiltInLeaf } from './value-form.ts'
import { hiddenMembersOf, type Node, Tag } from './value-graph.ts'

/** The most holes in one sparse array. Each hole is written out, so more would take too much memory. */
const HOLES_MAX = 1_000_000
const BYTE_ORDER_MARK = 0xfeff
/** The members with which the node of an error begins. */
const ERROR_TEXTS: readonly string[] = ['name', 'message', 'stack']

/** The parent of a node, for the path in an error message. Node 0 is the value itself. */
interface Origin {
  readonly parent: number
  readonly step: string
}

type Members = Readonly<Record<string, unknown>>

/** The extra named properties of the container in node `of`, such as those of a Map. They get a node of their own. */
class NamedMembers {
  readonly of: number
  readonly members: Members
  readonly names: readonly string[]

  constructor(of: number, members: Members, names: readonly string[]) {
    this.of = of
    this.members = members
    this.names = names
  }
}

/** @throws CacheError SERIALIZATION naming the part that cannot be stored. */
export function writeGraph(value: unknown): unknown[] {
  return new GraphWriter().write(value)
}

class GraphWriter {
  readonly #table: unknown[] = [undefined]
  readonly #nodeIndexByObject = new Map<object, number>()
  /** The JavaScript value from which each node is filled. */
  readonly #sources: unknown[] = [undefined]
  readonly #origins: Origin[] = [{ parent: -1, step: 'the value' }]
  readonly #lostGetters = new LostGetters()

  write(value: unknown): unknown[] {
    this.#table[0] = this.#encodeMember(value, 0, '')
    for (let nodeIndex = 1; nodeIndex < this.#sources.length; nodeIndex++) {
      try {
        this.#fill(this.#table[nodeIndex] as Node, this.#sources[nodeIndex], nodeIndex)
      } catch (cause) {
        throw this.#unreadableError(cause, nodeIndex, '')
      }
      this.#sources[nodeIndex] = undefined
    }
    return this.#table
  }

  /** Encodes `value` as a member of the node `parent`. */
  #encodeMember(value: unknown, parent: number, pathStep: string): unknown {
    switch (typeof value) {
      case 'string':
        // Without its native addon, msgpackr drops a leading byte order mark from long strings. A text node keeps it.
        return value.isWellFormed() && value.charCodeAt(0) !== BYTE_ORDER_MARK
          ? value
          : this.#addNode(value, parent, pathStep)
      case 'number':
        return isNegativeZero(value) ? this.#addNode(value, parent, pathStep) : value
      case 'function':
      case 'symbol':
        throw this.#refusalError(refusalWithDefaultAdvice(`a ${typeof value}`), parent, pathStep)
      case 'object': {
        if (value === null || isLeaf(value)) return value
        const existingIndex = this.#nodeIndexByObject.get(value)
        if (existingIndex !== undefined) return [existingIndex]
        const replacement = this.#storableFormOf(value, parent, pathStep)
        if (
          replacement !== value &&
          (typeof replacement !== 'object' || replacement === null || isLeaf(replacement))
        ) {
          return this.#encodeMember(replacement, parent, pathStep)
        }
        const reference = this.#addNode(replacement, parent, pathStep)
        this.#nodeIndexByObject.set(value, reference[0] as number)
        return reference
      }
      default:
        return value
    }
  }

  #addNode(source: unknown, parent: number, pathStep: string): number[] {
    const index = this.#table.push([]) - 1
    this.#sources.push(source)
    this.#origins.push({ parent, step: pathStep })
    return [index]
  }

  /** Returns what to write for an object: a boxed primitive's value, the result of `toJSON`, or the object itself. */
  #storableFormOf(value: object, parent: number, pathStep: string): unknown {
    const form = formOf(value)
    if (form === 'boxed') return value.valueOf()
    if (form === 'leaf') throw this.#refusalError(imitationRefusalOf(value), parent, pathStep)
    const builtInForm = form === 'instance' ? toBuiltInLeaf(value) : value
    if (builtInForm !== undefined) {
      this.#throwIfRefused(getterRefusalOf(value, form, this.#lostGetters), parent, pathStep)
      return builtInForm
    }
    this.#throwIfRefused(unconditionalRefusalOf(value), parent, pathStep)
    const { toJSON } = value as { toJSON?: unknown }
    const replacement: unknown = typeof toJSON === 'function' ? toJSON.call(value, '') : value
    if (typeof replacement !== 'object' || replacement === null) return replacement
    const replacementForm = replacement === value ? form : formOf(replacement)
    if (replacementForm === 'boxed') return replacement.valueOf()
    if (replacementForm === 'instance') {
      this.#throwIfRefused(opaqueRefusalOf(replacement), parent, pathStep)
    }
    if (replacementForm !== 'leaf')
      this.#throwIfRefused(getterRefusalOf(replacement, replacementForm, this.#lostGetters), parent, pathStep)
    return replacement
  }

  #fill(node: Node, value: unknown, nodeIndex: number): void {
    if (typeof value === 'string') node.push(Tag.text, Buffer.from(value, 'utf16le'))
    else if (typeof value === 'number') node.push(Tag.negativeZero)
    else if (value instanceof NamedMembers) {
      node.push(Tag.negativeZero, [value.of])
      this.#fillMembers(node, value.members, nodeIndex, value.names)
    } else this.#fillObject(node, value as object, nodeIndex, formOf(value as object))
  }

  #fillObject(node: Node, value: object, nodeIndex: number, form: Form): void {
    switch (form) {
      case 'array':
        this.#fillArray(node, value as unknown[], nodeIndex)
        return
      case 'map': {
        node.push(Tag.map)
        let i = 0
        for (const [key, item] of value as Map<unknown, unknown>) {
          node.push(
            this.#encodeMember(key, nodeIndex, `.keys()[${i}]`),
            this.#encodeMember(item, nodeIndex, `.values()[${i}]`),
          )
          i++
        }
        break
      }
      case 'set': {
        node.push(Tag.set)
        let i = 0
        for (const item of value as Set<unknown>)
          node.push(this.#encodeMember(item, nodeIndex, `.values()[${i++}]`))
        break
      }
      case 'regExp': {
        const { source, flags, lastIndex } = value as RegExp
        node.push(Tag.regExp, this.#encodeMember(source, nodeIndex, '.source'), flags, lastIndex)
        break
      }
      case 'error':
        this.#fillError(node, value as Error, nodeIndex)
        return
      case 'arrayBuffer':
        node.push(Tag.arrayBuffer, Buffer.from(value as ArrayBuffer))
        break
      case 'dataView': {
        const { buffer, byteOffset, byteLength } = value as DataView
        node.push(Tag.dataView, Buffer.from(buffer, byteOffset, byteLength))
        break
      }
      case 'builtIn': {
        const { name, partsOf } = builtInOf(value) as BuiltIn
        node.push(Tag.builtIn, name, ...partsOf(value))
        // The names of a typed array are its indexes.
        if (ArrayBuffer.isView(value)) return
        break
      }
      default:
        node.push(Tag.object)
        this.#fillMembers(node, value as Members, nodeIndex, Object.keys(value))
        return
    }
    this.#addNamedMembers(value, nodeIndex, Object.keys(value))
  }

  #fillArray(node: Node, array: readonly unknown[], nodeIndex: number): void {
    node.push(Tag.array)
    let holes = 0
    for (let i = 0; i < array.length; i++) {
      if (i in array) {
        node.push(this.#encodeMember(array[i], nodeIndex, `[${i}]`))
      } else {
        if (++holes > HOLES_MAX) {
          throw this.#refusalError(
            refusalWithDefaultAdvice('an array with more than a million holes'),
            nodeIndex,
            '',
          )
        }
        node.push([])
      }
    }
    // Listing the names is as slow as writing the items, so it is done only for subclasses and RegExp matches.
    if (isArrayPrototype(Object.getPrototypeOf(array)) && !isRegExpMatch(array)) return
    const isIndex = (name: string): boolean => String(Number(name) >>> 0) === name
    this.#addNamedMembers(
      array,
      nodeIndex,
      Object.keys(array).filter((name) => !isIndex(name)),
    )
  }

  #fillError(node: Node, error: Error, nodeIndex: number): void {
    const tag = errorTagOf(error)
    node.push(tag)
    const members = error as unknown as Members // errors may have any own members
    for (const name of ERROR_TEXTS) {
      node.push(this.#encodeMember(String(members[name] ?? ''), nodeIndex, `.${name}`))
    }
    const enumerable = Object.keys(error)
    // The reader makes members such as `cause` non-enumerable if they come first, as they are on most errors.
    const leadingNames = hiddenMembersOf(tag).filter((name) => Object.hasOwn(error, name))
    this.#fillMembers(node, members, nodeIndex, leadingNames)
    const others = enumerable.filter((name) => !ERROR_TEXTS.includes(name) && !leadingNames.includes(name))
    this.#fillMembers(node, members, nodeIndex, others)
    // Leading members that were enumerable are repeated as named members, which the reader defines as enumerable.
    const repeatedNames = leadingNames.filter((name) => enumerable.includes(name))
    if (repeatedNames.length > 0)
      this.#addNode(new NamedMembers(nodeIndex, members, repeatedNames), nodeIndex, '')
  }

  /** Adds the members that a container has besides its content. Methods of a subclass are not data. */
  #addNamedMembers(container: object, nodeIndex: number, names: readonly string[]): void {
    if (names.length === 0) return
    const members = container as Members
    const dataNames = names.filter((name) => typeof members[name] !== 'function')
    if (dataNames.length > 0) this.#addNode(new NamedMembers(nodeIndex, members, dataNames), nodeIndex, '')
  }

  #fillMembers(node: Node, source: Members, nodeIndex: number, names: readonly string[]): void {
    for (const name of names) {
      try {
        node.push(
          this.#encodeMember(name, nodeIndex, '.key'),
          this.#encodeMember(source[name], nodeIndex, pathStepTo(name)),
        )
      } catch (cause) {
        throw this.#unreadableError(cause, nodeIndex, pathStepTo(name))
      }
    }
  }

  #throwIfRefused(reason: Refusal | undefined, parent: number, pathStep: string): void {
    if (reason !== undefined) throw this.#refusalError(reason, parent, pathStep)
  }

  #refusalError(reason: Refusal, parent: number, pathStep: string): CacheError {
    return unstorableError(this.#pathTo(parent, pathStep), reason)
  }

  /** Builds the error for a getter or method of the value that threw. */
  #unreadableError(cause: unknown, parent: number, pathStep: string): CacheError {
    if (cause instanceof CacheError) return cause
    const message = `${this.#pathTo(parent, pathStep)} could not be read: ${String(cause)}`
    return new CacheError('SERIALIZATION', message, { cause })
  }

  #pathTo(parent: number, pathStep: string): string {
    let path = pathStep
    for (let nodeIndex = parent; nodeIndex >= 0;) {
      const origin = this.#origins[nodeIndex] as Origin
      path = origin.step + path
      nodeIndex = origin.parent
    }
    return path
  }
}

/**
 * Whether this is a real Date, Buffer or typed array. A Proxy around such an object has the same prototype, but
 * msgpackr cannot read a Proxy's content.
 */
function isLeaf(value: object): boolean {
  return isLeafObject(value) && (ArrayBuffer.isView(value) || types.isDate(value))
}

function errorTagOf(error: Error): number {
  if (isErrorOfClass(error, 'DOMException')) return Tag.domException
  return isErrorOfClass(error, 'SuppressedError') ? Tag.suppressedError : Tag.error
}

function refusalWithDefaultAdvice(what: string): Refusal {
  return { what, advice: 'leave it out or convert it' }
}
