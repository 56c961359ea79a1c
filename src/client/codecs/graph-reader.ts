/**
 * Rebuilds a value from a value graph, which is a flat table with one node per object (value-graph.ts). The reader
 * first creates all objects empty and then fills them. That restores cycles, and needs no recursion.
 */

import { types } from 'node:util'
import { CacheError } from '../../kernel/errors.ts'
import { builtInNamed } from './built-ins.ts'
import { hiddenMembersOf, type Node, Tag } from './value-graph.ts'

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
  if (!Array.isArray(table) || table.length === 0) throw malformedError()
  try {
    return new GraphReader(table).read()
  } catch (cause) {
    // A damaged RegExp or index can throw errors of many types.
    throw cause instanceof CacheError ? cause : malformedError(cause)
  }
}

class GraphReader {
  readonly #table: readonly unknown[]
  readonly #objects: unknown[] = []

  constructor(table: readonly unknown[]) {
    this.#table = table
  }

  read(): unknown {
    for (let nodeIndex = 1; nodeIndex < this.#table.length; nodeIndex++) {
      const node = this.#table[nodeIndex]
      if (!Array.isArray(node)) throw malformedError()
      this.#objects[nodeIndex] = makeEmpty(node, this.#table)
    }
    for (let nodeIndex = 1; nodeIndex < this.#table.length; nodeIndex++)
      this.#fill(this.#objects[nodeIndex], this.#table[nodeIndex] as Node)
    return this.#decodeMember(this.#table[0])
  }

  #decodeMember(member: unknown): unknown {
    return Array.isArray(member) ? this.#resolveReference(member) : member
  }

  #resolveReference(reference: unknown): unknown {
    const index: unknown = Array.isArray(reference) && reference.length === 1 ? reference[0] : undefined
    if (typeof index !== 'number' || !(index in this.#objects)) throw malformedError()
    return this.#objects[index]
  }

  #fill(container: unknown, node: Node): void {
    switch (node[0]) {
      case Tag.array: {
        const array = container as unknown[]
        array.length = node.length - 1
        for (let i = 1; i < node.length; i++) {
          const member = node[i]
          if (!Array.isArray(member) || member.length > 0) array[i - 1] = this.#decodeMember(member)
        }
        return
      }
      case Tag.object:
        this.#fillMembers(container as object, node, 1, true)
        return
      case Tag.map:
        for (let i = 1; i + 1 < node.length; i += 2) {
          ;(container as Map<unknown, unknown>).set(
            this.#decodeMember(node[i]),
            this.#decodeMember(node[i + 1]),
          )
        }
        return
      case Tag.set:
        for (let i = 1; i < node.length; i++) (container as Set<unknown>).add(this.#decodeMember(node[i]))
        return
      case Tag.error:
      case Tag.suppressedError:
      case Tag.domException: {
        const error = container as Error
        defineOwnProperty(error, 'stack', String(this.#decodeMember(node[3])), false)
        let at = 4
        const hiddenNames = hiddenMembersOf(node[0])
        for (; at + 1 < node.length && hiddenNames.includes(node[at] as string); at += 2) {
          defineOwnProperty(error, node[at] as string, this.#decodeMember(node[at + 1]), false)
        }
        this.#fillMembers(error, node, at, true)
        return
      }
      case Tag.negativeZero: {
        // With further elements, this tag holds the named members of another node instead of −0 (see value-graph.ts).
        if (node.length === 1) return
        const target = this.#resolveReference(node[1])
        if (typeof target !== 'object' || target === null) throw malformedError()
        this.#fillMembers(target, node, 2, true)
      }
    }
  }

  #fillMembers(target: object, node: Node, from: number, enumerable: boolean): void {
    for (let i = from; i + 1 < node.length; i += 2) {
      const key = this.#decodeMember(node[i])
      if (typeof key !== 'string') throw malformedError()
      defineOwnProperty(target, key, this.#decodeMember(node[i + 1]), enumerable)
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
    case Tag.error:
    case Tag.suppressedError:
    case Tag.domException: {
      const name = textOf(node[1], table)
      const error = makeError(node[0], name, textOf(node[2], table))
      if (error.name !== name) defineOwnProperty(error, 'name', name, false)
      return error
    }
    case Tag.builtIn: {
      const builtIn = builtInNamed(node[1])
      if (builtIn === undefined) throw malformedError()
      return builtIn.create(node.slice(2))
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
      throw malformedError()
  }
}

function makeError(tag: unknown, name: string, message: string): Error {
  if (tag === Tag.suppressedError) return new SuppressedError(undefined, undefined, message)
  if (tag === Tag.domException) return new DOMException(message, name)
  if (name === 'AggregateError') return new AggregateError([], message)
  const ErrorClass = Object.hasOwn(ERROR_CLASSES, name) ? ERROR_CLASSES[name] : undefined
  return ErrorClass === undefined ? new Error(message) : new ErrorClass(message)
}

/** Decodes a string member, which is either the string itself, or a reference to a string node. */
function textOf(member: unknown, table: readonly unknown[]): string {
  if (typeof member === 'string') return member
  const node: unknown = Array.isArray(member) ? table[Number(member[0])] : undefined
  if (!Array.isArray(node) || node[0] !== Tag.text) throw malformedError()
  return textOfNode(node)
}

function textOfNode(node: Node): string {
  const bytes = copyOf(node[1])
  return Buffer.from(bytes.buffer).toString('utf16le')
}

function copyOf(bytes: unknown): Uint8Array<ArrayBuffer> {
  if (!types.isUint8Array(bytes)) throw malformedError()
  return new Uint8Array(bytes)
}

/** Defines an own property, including `__proto__`, without calling setters. */
function defineOwnProperty(target: object, key: string, value: unknown, enumerable: boolean): void {
  Object.defineProperty(target, key, { value, enumerable, writable: true, configurable: true })
}

function malformedError(cause?: unknown): CacheError {
  return new CacheError('SERIALIZATION', 'the stored value is not a well-formed value graph', { cause })
}
