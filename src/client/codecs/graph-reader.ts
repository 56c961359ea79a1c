/** Reads the value graphs (value-graph.ts) that graph-writer.ts wrote. It does not recurse, so depth costs no stack. */

import { types } from 'node:util'
import { CacheError } from '../../kernel/errors.ts'
import { type Node, Tag } from './value-graph.ts'

const ERROR_CLASSES: Readonly<Record<string, new (message: string) => Error>> = {
  EvalError,
  RangeError,
  ReferenceError,
  SyntaxError,
  TypeError,
  URIError,
}

/** @throws CacheError SERIALIZATION when the table is malformed. */
export function readGraph(table: unknown): unknown {
  if (!Array.isArray(table) || table.length === 0) throw malformed()
  try {
    return new GraphReader(table).read()
  } catch (cause) {
    // A damaged RegExp or index can throw errors of many types.
    throw cause instanceof CacheError ? cause : malformed(cause)
  }
}

class GraphReader {
  readonly #table: readonly unknown[]
  readonly #objects: unknown[] = []

  constructor(table: readonly unknown[]) {
    this.#table = table
  }

  read(): unknown {
    for (let at = 1; at < this.#table.length; at++) {
      const node = this.#table[at]
      if (!Array.isArray(node)) throw malformed()
      this.#objects[at] = makeEmpty(node, this.#table)
    }
    for (let at = 1; at < this.#table.length; at++) this.#fill(this.#objects[at], this.#table[at] as Node)
    return this.#member(this.#table[0])
  }

  #member(member: unknown): unknown {
    return Array.isArray(member) ? this.#referred(member) : member
  }

  #referred(reference: unknown): unknown {
    const index: unknown = Array.isArray(reference) && reference.length === 1 ? reference[0] : undefined
    if (typeof index !== 'number' || !(index in this.#objects)) throw malformed()
    return this.#objects[index]
  }

  #fill(created: unknown, node: Node): void {
    switch (node[0]) {
      case Tag.array: {
        const array = created as unknown[]
        array.length = node.length - 1
        for (let i = 1; i < node.length; i++) {
          const member = node[i]
          if (!Array.isArray(member) || member.length > 0) array[i - 1] = this.#member(member)
        }
        return
      }
      case Tag.object:
        this.#fillMembers(created as object, node, 1, true)
        return
      case Tag.map:
        for (let i = 1; i + 1 < node.length; i += 2) {
          ;(created as Map<unknown, unknown>).set(this.#member(node[i]), this.#member(node[i + 1]))
        }
        return
      case Tag.set:
        for (let i = 1; i < node.length; i++) (created as Set<unknown>).add(this.#member(node[i]))
        return
      case Tag.error: {
        const error = created as Error
        define(error, 'stack', String(this.#member(node[3])), false)
        let at = 4
        // `cause` and `errors` come first, because they are not enumerable on real errors.
        for (; at + 1 < node.length && (node[at] === 'cause' || node[at] === 'errors'); at += 2) {
          define(error, node[at] as string, this.#member(node[at + 1]), false)
        }
        this.#fillMembers(error, node, at, true)
        return
      }
      case Tag.negativeZero: {
        // With further elements, this tag holds the named members of another node instead of −0 (see value-graph.ts).
        if (node.length === 1) return
        const target = this.#referred(node[1])
        if (typeof target !== 'object' || target === null) throw malformed()
        this.#fillMembers(target, node, 2, true)
      }
    }
  }

  #fillMembers(target: object, node: Node, from: number, enumerable: boolean): void {
    for (let i = from; i + 1 < node.length; i += 2) {
      const key = this.#member(node[i])
      if (typeof key !== 'string') throw malformed()
      define(target, key, this.#member(node[i + 1]), enumerable)
    }
  }
}

/** Creates the object of a node without its members, so that members can refer to it. */
function makeEmpty(node: Node, table: readonly unknown[]): unknown {
  switch (node[0]) {
    case Tag.array:
      return []
    case Tag.object:
      return {}
    case Tag.map:
      return new Map()
    case Tag.set:
      return new Set()
    case Tag.regExp: {
      const expression = new RegExp(textOf(node[1], table), textOf(node[2], table))
      if (typeof node[3] === 'number') expression.lastIndex = node[3]
      return expression
    }
    case Tag.error: {
      const name = textOf(node[1], table)
      const message = textOf(node[2], table)
      if (name === 'AggregateError') return new AggregateError([], message)
      const known = Object.hasOwn(ERROR_CLASSES, name) ? ERROR_CLASSES[name] : undefined
      const error = known === undefined ? new Error(message) : new known(message)
      if (error.name !== name) define(error, 'name', name, false)
      return error
    }
    case Tag.negativeZero:
      return -0
    case Tag.text:
      return textOfNode(node)
    case Tag.arrayBuffer:
      return copyOf(node[1]).buffer
    case Tag.dataView:
      return new DataView(copyOf(node[1]).buffer)
    default:
      throw malformed()
  }
}

/** A string member: the string itself, or a reference to a string node. */
function textOf(member: unknown, table: readonly unknown[]): string {
  if (typeof member === 'string') return member
  const node: unknown = Array.isArray(member) ? table[Number(member[0])] : undefined
  if (!Array.isArray(node) || node[0] !== Tag.text) throw malformed()
  return textOfNode(node)
}

function textOfNode(node: Node): string {
  const bytes = copyOf(node[1])
  return Buffer.from(bytes.buffer).toString('utf16le')
}

function copyOf(bytes: unknown): Uint8Array<ArrayBuffer> {
  if (!types.isUint8Array(bytes)) throw malformed()
  return new Uint8Array(bytes)
}

/** Defines an own property, including `__proto__`, without calling setters. */
function define(target: object, key: string, value: unknown, enumerable: boolean): void {
  Object.defineProperty(target, key, { value, enumerable, writable: true, configurable: true })
}

function malformed(cause?: unknown): CacheError {
  return new CacheError('SERIALIZATION', 'the stored value is not a well-formed value graph', { cause })
}
