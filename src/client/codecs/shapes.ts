/**
 * Speeds up the encoding and decoding of property names. A shape is the sequence of an object's property names, and the
 * shapes that a codec has seen form a trie.
 *
 * Objects of one kind have the same names in the same order, so the names before a property predict its name. The
 * reader compares the encoded bytes of the prediction instead of creating and looking up a string, and the writer
 * copies those bytes. Both work on 32-bit words.
 *
 * A shape that is read often gets a generated function that assigns fixed names, which V8 runs several times faster than
 * assignments by variable names. Its source consists of fixed text, indexes and names as JSON strings, never
 * `__proto__`, so a name cannot become code. Where code generation is disallowed, objects are always built
 * in the slower way.
 */

/** The most successors (children in the trie) of a shape. With more, the object is probably used as a map. */
const SUCCESSORS_MAX = 16
/**
 * A miss is a name for which there is no room. After this many misses, the name replaces the oldest successor, so that
 * early names do not stay for ever.
 */
const MISSES_PER_REPLACEMENT = 256
const SHAPES_MAX = 4096
/**
 * A full trie is emptied after this many misses. That must be rare, because objects with many optional members have
 * more shapes than fit, and adding a shape costs ten times as much as writing a name.
 */
const MISSES_PER_CLEAR = 16 * SHAPES_MAX
const NAME_BYTES_MAX = 64
/** The most property names in one shape. */
export const NAMES_MAX = 128
/**
 * A shape gets a generated function after this many objects, because compiling costs as much as a few hundred builds.
 */
const BUILDS_BEFORE_COMPILING = 256
/** Most generated functions in the trie. */
const BUILDERS_MAX = 256

export type Members = Record<string, unknown>
type Builder = (values: readonly unknown[]) => Members

/** A sequence of property names. `key`, `byteCount`, `words` and `lastMask` describe the last name. */
export class Shape {
  readonly parent: Shape | undefined
  /** The number of names. */
  readonly size: number
  readonly key: string
  /** The length of the encoded name, with its header. */
  readonly byteCount: number
  /** The encoded name as little-endian words, padded with zeros. */
  readonly words: readonly number[]
  /** The bits of the last word that belong to the name. */
  readonly lastMask: number
  /** The newest successor. The other successors are linked through its `sibling`. */
  newestSuccessor: Shape | undefined = undefined
  sibling: Shape | undefined = undefined
  successorCount = 0
  buildCount = 0
  builder: Builder | undefined = undefined

  constructor(parent: Shape | undefined, key: string, encoded: Uint8Array) {
    this.parent = parent
    this.size = parent === undefined ? 0 : parent.size + 1
    // V8 internalizes property names, and compares and looks up internalized strings faster.
    this.key = Object.keys({ [key]: 0 })[0] as string
    this.byteCount = encoded.length
    const words: number[] = []
    for (let at = 0; at < encoded.length; at += 4) words.push(wordAt(encoded, at))
    this.words = words
    this.lastMask = (-1 >>> (8 * (-encoded.length & 3))) | 0
  }
}

export class Shapes {
  /** The shape without names. */
  empty: Shape = emptyShape()
  #shapeCount = 0
  #misses = 0
  #missesWhileFull = 0
  #builderCount = 0
  #mayGenerate = true

  /**
   * Adds a successor whose name is encoded in `bytes[start..end)`.
   * @returns the new shape, or undefined if a limit is reached or the name is `__proto__`
   */
  add(parent: Shape, key: string, bytes: Uint8Array, start: number, end: number): Shape | undefined {
    if (end - start > NAME_BYTES_MAX || parent.size === NAMES_MAX || key === '__proto__') return undefined
    if (this.#shapeCount === SHAPES_MAX) {
      if (++this.#missesWhileFull === MISSES_PER_CLEAR) this.#clear()
      return undefined
    }
    if (parent.successorCount === SUCCESSORS_MAX) {
      this.#misses = (this.#misses + 1) % MISSES_PER_REPLACEMENT
      if (this.#misses > 0) return undefined
      dropOldestSuccessor(parent)
    }
    this.#shapeCount++
    const shape = new Shape(parent, key, bytes.subarray(start, end))
    shape.sibling = parent.newestSuccessor
    parent.newestSuccessor = shape
    parent.successorCount++
    return shape
  }

  /** Builds an object from the names of the shape and the first `shape.size` values. */
  build(shape: Shape, values: readonly unknown[]): Members {
    if (shape.builder !== undefined) return shape.builder(values)
    if (++shape.buildCount === BUILDS_BEFORE_COMPILING) shape.builder = this.#generateBuilder(shape)
    const object: Members = {}
    assign(object, shape, values)
    return object
  }

  #clear(): void {
    this.empty = emptyShape()
    this.#shapeCount = 0
    this.#missesWhileFull = 0
    this.#builderCount = 0
  }

  #generateBuilder(shape: Shape): Builder | undefined {
    if (!this.#mayGenerate || this.#builderCount === BUILDERS_MAX) return undefined
    const assignments: string[] = []
    for (let ancestor = shape; ancestor.parent !== undefined; ancestor = ancestor.parent) {
      assignments.unshift(`this[${JSON.stringify(ancestor.key)}]=v[${ancestor.size - 1}]`)
    }
    // The builder uses a constructor instead of an object literal. Once a hundred objects of a literal survive a collection, as
    // after one large read, V8 allocates all further ones in the old generation. Reads then take up to twice as long.
    // The name and the prototype make the results plain objects, also in a debugger.
    const source = `'use strict'
      function Object(v){${assignments.join()}}
      Object.prototype=prototype
      return v=>new Object(v)`
    this.#builderCount++
    try {
      // The type of generated code cannot be checked.
      return new Function('prototype', source)(Object.prototype) as Builder
    } catch {
      // Code generation is forbidden by --disallow-code-generation-from-strings, or by the vm context.
      this.#mayGenerate = false
      return undefined
    }
  }
}

/** Four bytes as a little-endian word. Bytes beyond the end count as zeros. */
export function wordAt(bytes: Uint8Array, at: number): number {
  return (
    (bytes[at] ?? 0) |
    ((bytes[at + 1] ?? 0) << 8) |
    ((bytes[at + 2] ?? 0) << 16) |
    ((bytes[at + 3] ?? 0) << 24)
  )
}

function emptyShape(): Shape {
  return new Shape(undefined, '', new Uint8Array(0))
}

function assign(object: Members, shape: Shape, values: readonly unknown[]): void {
  if (shape.parent === undefined) return
  assign(object, shape.parent, values)
  object[shape.key] = values[shape.size - 1]
}

function dropOldestSuccessor(parent: Shape): void {
  let successor = parent.newestSuccessor
  while (successor?.sibling?.sibling !== undefined) successor = successor.sibling
  if (successor !== undefined) successor.sibling = undefined
  parent.successorCount--
}
