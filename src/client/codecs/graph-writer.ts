/**
 * Encodes as a graph (value-graph.ts) what plain MessagePack cannot represent: Map, Set, RegExp, Error, ArrayBuffer,
 * DataView, −0, strings with lone surrogates, sparse arrays, `__proto__` members, shared references, cycles, and
 * objects of another realm. It does not recurse, so depth costs no stack.
 *
 * Instances of other classes are written as the result of their `toJSON`, or else as their own enumerable members.
 * Functions, symbols and objects whose content would be lost are refused, with their path in the error.
 */

import { types } from 'node:util'
import { CacheError } from '../../kernel/errors.ts'
import { isLeafObject, isMatch, isNegativeZero, isWellFormed } from './plain-value.ts'
import { type Refusal, refusal, refuseAlways, refuseEmptyLeaf, refuseOpaque, stepTo } from './unstorable.ts'
import { type Form, formOf, isArrayPrototype, leafOf } from './value-form.ts'
import { type Node, Tag } from './value-graph.ts'

/** The most holes in one sparse array. Each hole is written out, so more would take too much memory. */
const HOLES_MAX = 1_000_000
const BYTE_ORDER_MARK = 0xfeff
/** The members of an error that `#fillError` writes separately from its enumerable members. */
const ERROR_MEMBERS: ReadonlySet<string> = new Set(['name', 'message', 'stack', 'cause', 'errors'])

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
  readonly #seen = new Map<object, number>()
  /** The JavaScript value from which each node is filled. */
  readonly #sources: unknown[] = [undefined]
  readonly #origins: Origin[] = [{ parent: -1, step: 'the value' }]

  write(value: unknown): unknown[] {
    this.#table[0] = this.#member(value, 0, '')
    for (let at = 1; at < this.#sources.length; at++) {
      try {
        this.#fill(this.#table[at] as Node, this.#sources[at], at)
      } catch (cause) {
        throw this.#unreadable(cause, at, '')
      }
      this.#sources[at] = undefined
    }
    return this.#table
  }

  /** Encodes `value` as a member of the node `parent`. */
  #member(value: unknown, parent: number, step: string): unknown {
    switch (typeof value) {
      case 'string':
        // Without its native addon, msgpackr drops a leading byte order mark from long strings. A text node keeps it.
        return isWellFormed(value) && value.charCodeAt(0) !== BYTE_ORDER_MARK
          ? value
          : this.#addNode(value, parent, step)
      case 'number':
        return isNegativeZero(value) ? this.#addNode(value, parent, step) : value
      case 'function':
      case 'symbol':
        throw this.#refuse(plainRefusal(`a ${typeof value}`), parent, step)
      case 'object': {
        if (value === null || isLeaf(value)) return value
        const known = this.#seen.get(value)
        if (known !== undefined) return [known]
        const replaced = this.#replace(value, parent, step)
        if (replaced !== value && (typeof replaced !== 'object' || replaced === null || isLeaf(replaced))) {
          return this.#member(replaced, parent, step)
        }
        const reference = this.#addNode(replaced, parent, step)
        this.#seen.set(value, reference[0] as number)
        return reference
      }
      default:
        return value
    }
  }

  #addNode(source: unknown, parent: number, step: string): number[] {
    const index = this.#table.push([]) - 1
    this.#sources.push(source)
    this.#origins.push({ parent, step })
    return [index]
  }

  /** Returns what to write for an object: a boxed primitive's value, the result of `toJSON`, or the object itself. */
  #replace(value: object, parent: number, step: string): unknown {
    const form = formOf(value)
    if (form === 'boxed') return value.valueOf()
    if (form === 'leaf') throw this.#refuse(refuseEmptyLeaf(value), parent, step)
    if (form !== 'instance') return value
    const leaf = leafOf(value)
    if (leaf !== undefined) return leaf
    this.#check(refuseAlways(value), parent, step)
    const { toJSON } = value as { toJSON?: unknown }
    const replaced: unknown = typeof toJSON === 'function' ? toJSON.call(value, '') : value
    if (typeof replaced !== 'object' || replaced === null) return replaced
    const replacedForm = replaced === value ? form : formOf(replaced)
    if (replacedForm === 'boxed') return replaced.valueOf()
    if (replacedForm === 'instance') {
      this.#check(refuseOpaque(replaced), parent, step)
    }
    return replaced
  }

  #fill(node: Node, value: unknown, at: number): void {
    if (typeof value === 'string') node.push(Tag.text, Buffer.from(value, 'utf16le'))
    else if (typeof value === 'number') node.push(Tag.negativeZero)
    else if (value instanceof NamedMembers) {
      node.push(Tag.negativeZero, [value.of])
      this.#fillMembers(node, value.members, at, value.names)
    } else this.#fillObject(node, value as object, at, formOf(value as object))
  }

  #fillObject(node: Node, value: object, at: number, form: Form): void {
    switch (form) {
      case 'array':
        this.#fillArray(node, value as unknown[], at)
        return
      case 'map': {
        node.push(Tag.map)
        let i = 0
        for (const [key, item] of value as Map<unknown, unknown>) {
          node.push(this.#member(key, at, `.keys()[${i}]`), this.#member(item, at, `.values()[${i}]`))
          i++
        }
        break
      }
      case 'set': {
        node.push(Tag.set)
        let i = 0
        for (const item of value as Set<unknown>) node.push(this.#member(item, at, `.values()[${i++}]`))
        break
      }
      case 'regExp': {
        const { source, flags, lastIndex } = value as RegExp
        node.push(Tag.regExp, this.#member(source, at, '.source'), flags, lastIndex)
        break
      }
      case 'error':
        this.#fillError(node, value as Error, at)
        return
      case 'arrayBuffer':
        node.push(Tag.arrayBuffer, Buffer.from(value as ArrayBuffer))
        break
      case 'dataView': {
        const { buffer, byteOffset, byteLength } = value as DataView
        node.push(Tag.dataView, Buffer.from(buffer, byteOffset, byteLength))
        break
      }
      default:
        node.push(Tag.object)
        this.#fillMembers(node, value as Members, at, Object.keys(value))
        return
    }
    this.#addNamedMembers(value, at, Object.keys(value))
  }

  #fillArray(node: Node, array: readonly unknown[], at: number): void {
    node.push(Tag.array)
    let holes = 0
    for (let i = 0; i < array.length; i++) {
      if (i in array) {
        node.push(this.#member(array[i], at, `[${i}]`))
      } else {
        if (++holes > HOLES_MAX) {
          throw this.#refuse(plainRefusal('an array with more than a million holes'), at, '')
        }
        node.push([])
      }
    }
    // Listing the names is as slow as writing the items, so it is done only for subclasses and RegExp matches.
    if (isArrayPrototype(Object.getPrototypeOf(array)) && !isMatch(array)) return
    const isIndex = (name: string): boolean => String(Number(name) >>> 0) === name
    this.#addNamedMembers(
      array,
      at,
      Object.keys(array).filter((name) => !isIndex(name)),
    )
  }

  #fillError(node: Node, error: Error, at: number): void {
    node.push(Tag.error)
    for (const name of ['name', 'message', 'stack'] as const) {
      node.push(this.#member(String(error[name] ?? ''), at, `.${name}`))
    }
    const members = error as unknown as Members // errors may have any own members
    const enumerable = Object.keys(error)
    // The reader makes `cause` and `errors` non-enumerable if they come first, as they are on most errors.
    const first = ['cause', 'errors'].filter((name) => Object.hasOwn(error, name))
    this.#fillMembers(node, members, at, first)
    const others = enumerable.filter((name) => !ERROR_MEMBERS.has(name))
    this.#fillMembers(node, members, at, others)
    // If they were enumerable, they are repeated as named members, which the reader defines as enumerable.
    const again = first.filter((name) => enumerable.includes(name))
    if (again.length > 0) this.#addNode(new NamedMembers(at, members, again), at, '')
  }

  /** Adds the members that a container has besides its content. Methods of a subclass are not data. */
  #addNamedMembers(container: object, at: number, names: readonly string[]): void {
    if (names.length === 0) return
    const members = container as Members
    const data = names.filter((name) => typeof members[name] !== 'function')
    if (data.length > 0) this.#addNode(new NamedMembers(at, members, data), at, '')
  }

  #fillMembers(node: Node, source: Members, at: number, names: readonly string[]): void {
    for (const name of names) {
      try {
        node.push(this.#member(name, at, '.key'), this.#member(source[name], at, stepTo(name)))
      } catch (cause) {
        throw this.#unreadable(cause, at, stepTo(name))
      }
    }
  }

  #check(found: Refusal | undefined, parent: number, step: string): void {
    if (found !== undefined) throw this.#refuse(found, parent, step)
  }

  #refuse(found: Refusal, parent: number, step: string): CacheError {
    return refusal(this.#pathTo(parent, step), found)
  }

  /** Builds the error for a getter or method of the value that threw. */
  #unreadable(cause: unknown, parent: number, step: string): CacheError {
    if (cause instanceof CacheError) return cause
    const message = `${this.#pathTo(parent, step)} could not be read: ${String(cause)}`
    return new CacheError('SERIALIZATION', message, { cause })
  }

  #pathTo(parent: number, step: string): string {
    let path = step
    for (let at = parent; at >= 0; ) {
      const origin = this.#origins[at] as Origin
      path = origin.step + path
      at = origin.parent
    }
    return path
  }
}

/** Whether this is a real Date, Buffer or typed array. A Proxy has their prototype, but msgpackr cannot read it. */
function isLeaf(value: object): boolean {
  return isLeafObject(value) && (ArrayBuffer.isView(value) || types.isDate(value))
}

function plainRefusal(what: string): Refusal {
  return { what, advice: 'leave it out or convert it' }
}
