/**
 * A configuration with the position of each of its parts, so that messages can name file, line and column. The format
 * is YAML 1.2 with the core schema, which includes JSON, and with merge keys (`<<: *anchor`).
 */

import {
  type Alias,
  type Document,
  isAlias,
  isMap,
  isPair,
  isScalar,
  isSeq,
  LineCounter,
  type Node,
  type Pair,
  parseDocument,
  visit,
  type YAMLMap,
} from 'yaml'
import { AMBIGUOUS_NUMBER } from './kinds.ts'
import { type OptionPath, quotesPartOf, type WrittenOption } from './problems.ts'
import { type SyntaxMistake, syntaxMistakes } from './syntax.ts'
import { substitute, type Variables } from './variables.ts'

export interface Source {
  readonly value: unknown
  /** False for an object that a program has built. */
  readonly isFile: boolean
  /** Returns `file:line:column` of the value at `path`, or of its closest parent. */
  locate(path: OptionPath, atKey?: boolean): string
  written(path: OptionPath): WrittenOption
}

/** The node that each alias refers to. */
type Targets = Map<Alias, Node>

/**
 * The maximum number of anchors and aliases in a file, and of the uses of one anchor, so that a small file cannot expand
 * to a huge value. The limit also bounds the time, because the YAML library searches all of them for each alias.
 */
const ALIASES_MAX = 10_000
/** Captures the value of a secret option in a line, unless the value is a reference to an environment variable. */
const SECRET_VALUE = /\b(?:secret|previousSecret|secretFile|hash)["']?:(?!\s*["']?\$\{\w+[}:])(.*)/

/**
 * Wraps a configuration object that a program has built. An object has no lines or columns, so error messages give only
 * `name` as the location.
 */
export function objectSource(value: unknown, name: string): Source {
  return {
    value,
    isFile: false,
    locate: () => name,
    written: () => ({ plain: undefined, variable: undefined }),
  }
}

/** Parses YAML. `explain` formats one of the syntax errors as a line of text with its position. */
export function yamlSource(
  content: string,
  file: string,
  variables: Variables,
): { source: Source; mistakes: readonly SyntaxMistake[]; explain: (mistake: SyntaxMistake) => string } {
  const text = content.replace(/\r\n?/g, '\n')
  const lines = new LineCounter()
  const document = parseDocument(text, {
    lineCounter: lines,
    prettyErrors: false,
    stringKeys: true,
    merge: true,
    // The library compares each key with all earlier keys of its map, so `unreadable` finds duplicates instead.
    uniqueKeys: false,
  })
  const place = (offset: number): string => {
    const { line, col } = lines.linePos(offset)
    return `${file}:${Math.max(line, 1)}:${Math.max(col, 1)}`
  }
  let mistakes = syntaxMistakes(document, text)
  const targets: Targets = new Map()
  if (mistakes.length === 0) mistakes = unreadable(document, targets)
  const original = new Map<Node, string>()
  if (mistakes.length === 0) mistakes = resolveScalars(document, variables, original)
  let value: unknown
  if (mistakes.length === 0) {
    try {
      value = document.toJS({ maxAliasCount: ALIASES_MAX })
    } catch (cause) {
      mistakes = [{ offset: 0, message: cause instanceof Error ? cause.message : String(cause) }]
    }
  }
  const source: Source = {
    value,
    isFile: true,
    locate: (path, atKey = false) => place(find(document, targets, path, atKey).offset),
    written: (path) => written(find(document, targets, path, false).node, original),
  }
  return { source, mistakes, explain: (one) => `${place(one.offset)}: ${withoutSecret(one, text)}` }
}

/** Returns a syntax error's message, or a generic message if the original would quote a secret from the file. */
function withoutSecret({ offset, message }: SyntaxMistake, text: string): string {
  const [line = ''] = text.slice(text.lastIndexOf('\n', offset - 1) + 1).split('\n', 1)
  const [, value = ''] = SECRET_VALUE.exec(line) ?? []
  if (!quotesPartOf(message, value.replace(/\s#.*/, ''))) return message
  return 'this line has a syntax error, and is not shown because it contains a secret. Put the secret in single quotes or in an environment variable'
}

/**
 * Finds mistakes that keep syntactically valid YAML from being converted to a value, such as an alias without an
 * anchor. `targets` receives the node that each alias refers to.
 */
function unreadable(document: Document.Parsed, targets: Targets): SyntaxMistake[] {
  const found: SyntaxMistake[] = []
  const add = (node: unknown, message: string): void => {
    found.push({ offset: (node as Node | null)?.range?.[0] ?? 0, message })
  }
  const anchors = new Map<string, Node>()
  let count = 0
  visit(document, {
    Node(_, node) {
      const target = isAlias(node) ? anchors.get(node.source) : undefined
      if (isAlias(node) && target !== undefined) targets.set(node, target)
      else if (node.anchor !== undefined) anchors.set(node.anchor, node)
      else return
      if (++count === ALIASES_MAX + 1)
        add(
          node,
          `the file has more than ${ALIASES_MAX} anchors and aliases; write some of the values in place`,
        )
    },
  })
  visit(document, {
    Map(_, { items }) {
      const keys = new Set<unknown>()
      for (const pair of items) {
        if (!isScalar(pair.key) || isMerge(pair)) continue
        if (keys.has(pair.key.value)) add(pair.key, 'Map keys must be unique: remove one of them')
        keys.add(pair.key.value)
      }
    },
    Alias(_, alias, parents) {
      if (targets.has(alias)) return
      const parent = parents.at(-1)
      const hint =
        isPair(parent) && isMerge(parent)
          ? ''
          : `. Put the value in quotes if it is a string: '*${alias.source}'`
      add(alias, `there is no anchor &${alias.source} before this alias${hint}`)
    },
    Pair(_, pair) {
      if (isScalar(pair.key) && pair.key.value === '__proto__')
        add(pair.key, '__proto__ is not allowed as a name; choose another')
      if (
        isMerge(pair) &&
        resolved(pair.value as Node | null, targets) !== undefined &&
        mergedMaps(pair, targets).length === 0
      )
        add(pair.key, '<< merges other maps: write <<: *name, where &name is the anchor of a map')
    },
  })
  return found
}

/**
 * Substitutes environment variables in the parsed scalar values. Substituting after parsing ensures that a variable can
 * never change the document's structure. `original` receives each text as it was before substitution.
 */
function resolveScalars(
  document: Document.Parsed,
  variables: Variables,
  original: Map<Node, string>,
): SyntaxMistake[] {
  const found: SyntaxMistake[] = []
  visit(document, {
    Scalar(position, node) {
      if (position === 'key') return
      // Keep an ambiguous number such as `10.000` as text, so that the option's parser can see how it was written.
      if (typeof node.value === 'number' && AMBIGUOUS_NUMBER.test(node.source ?? '')) node.value = node.source
      if (typeof node.value !== 'string' || !node.value.includes('${')) return
      const { value, mistakes } = substitute(node.value, variables)
      const offset = node.range?.[0] ?? 0
      found.push(...mistakes.map((message) => ({ offset, message })))
      original.set(node, node.value)
      node.value = value
    },
  })
  return found
}

function written(node: Node | undefined, original: ReadonlyMap<Node, string>): WrittenOption {
  let variable: string | undefined
  if (node !== undefined && original.size > 0)
    visit(node, {
      Scalar(_, scalar) {
        variable ??= original.get(scalar)
      },
    })
  const isPlain = isScalar(node) && node.type === 'PLAIN'
  return { plain: isPlain ? node.source : undefined, variable }
}

/**
 * Returns the YAML node at `path` and the offset to report. If the path does not exist, the offset points to its
 * closest parent.
 */
function find(
  document: Document.Parsed,
  targets: Targets,
  path: OptionPath,
  atKey: boolean,
): { node: Node | undefined; offset: number } {
  let node = resolved(document.contents, targets)
  let offset = node?.range?.[0] ?? 0
  for (const [depth, step] of path.entries()) {
    if (isMap(node)) {
      const pair = pairOf(node, step, targets)
      if (pair === undefined) return { node: undefined, offset }
      const keyOffset = (pair.key as Node).range?.[0] ?? offset
      node = resolved(pair.value as Node | null, targets)
      const last = depth === path.length - 1
      // Report the key's position for an empty value, which has no position of its own.
      const empty = node === undefined || (isScalar(node) && node.value === null)
      offset = (atKey && last) || empty ? keyOffset : startOf(pair.value as Node, keyOffset)
    } else if (isSeq(node)) {
      const item = node.items[step as number] as Node | undefined
      if (item === undefined) return { node: undefined, offset }
      offset = startOf(item, offset)
      node = resolved(item, targets)
    } else {
      return { node: undefined, offset }
    }
  }
  return { node, offset }
}

/** Finds the entry with `key` in the map itself, or otherwise in the maps that are merged into it. */
function pairOf(map: YAMLMap, key: string | number, targets: Targets): Pair | undefined {
  const own = map.items.find(
    (pair) => isScalar(pair.key) && !isMerge(pair) && String(pair.key.value) === String(key),
  )
  if (own !== undefined) return own
  for (const merge of map.items.filter(isMerge)) {
    for (const merged of mergedMaps(merge, targets)) {
      const pair = pairOf(merged, key, targets)
      if (pair !== undefined) return pair
    }
  }
  return undefined
}

function isMerge({ key }: Pair): boolean {
  return isScalar(key) && key.value === '<<' && key.type === 'PLAIN'
}

/** Returns the maps that a merge key (`<<`) refers to, or an empty list if its value does not consist of maps. */
function mergedMaps(merge: Pair, targets: Targets): YAMLMap[] {
  const value = resolved(merge.value as Node | null, targets)
  const maps = isSeq(value) ? value.items.map((one) => resolved(one as Node, targets)) : [value]
  return maps.every((one) => isMap(one)) ? maps : []
}

function startOf(node: Node, otherwise: number): number {
  return node.range?.[0] ?? otherwise
}

function resolved(node: Node | null | undefined, targets: Targets): Node | undefined {
  return (isAlias(node) ? targets.get(node) : node) ?? undefined
}
