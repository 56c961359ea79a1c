/**
 * A configuration with the position of each of its parts, so that messages can name file, line and column. The format
 * is YAML 1.2 with the core schema, which includes JSON, and with merge keys (`<<: *anchor`).
 */

import {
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
import type { DecodedText } from './encoding.ts'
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

/** The maximum number of uses of a YAML anchor, so that a small file cannot expand to a huge value. */
const ALIASES_MAX = 10_000
const REPLACEMENT_CHARACTER = '\ufffd'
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

/** Parses YAML. Syntax errors are returned as lines of text with their positions. */
export function yamlSource(
  decoded: DecodedText,
  file: string,
  variables: Variables,
): { source: Source; mistakes: readonly string[] } {
  const text = decoded.text.replace(/\r\n?/g, '\n')
  const lines = new LineCounter()
  const document = parseDocument(text, {
    lineCounter: lines,
    prettyErrors: false,
    stringKeys: true,
    merge: true,
  })
  const place = (offset: number): string => {
    const { line, col } = lines.linePos(offset)
    return `${file}:${Math.max(line, 1)}:${Math.max(col, 1)}`
  }
  let mistakes = syntaxMistakes(document, text)
  if (decoded.legacy !== undefined) mistakes = undecoded(document, text, decoded.legacy, mistakes)
  const zero = text.indexOf('\0')
  if (zero >= 0)
    mistakes = [
      { offset: zero, message: 'the file contains a NUL byte here: it is damaged, or not saved as UTF-8' },
    ]
  if (mistakes.length === 0) mistakes = unreadable(document)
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
    locate: (path, atKey = false) => place(find(document, path, atKey).offset),
    written: (path) => written(find(document, path, false).node, original),
  }
  return { source, mistakes: mistakes.map((one) => `${place(one.offset)}: ${withoutSecret(one, text)}`) }
}

/** Returns a syntax error's message, or a generic message if the original would quote a secret from the file. */
function withoutSecret({ offset, message }: SyntaxMistake, text: string): string {
  const [line = ''] = text.slice(text.lastIndexOf('\n', offset - 1) + 1).split('\n', 1)
  const [, value = ''] = SECRET_VALUE.exec(line) ?? []
  if (!quotesPartOf(message, value.replace(/\s#.*/, ''))) return message
  return 'this line has a syntax error, and is not shown because it contains a secret. Put the secret in single quotes or in an environment variable'
}

/** Reports characters that could not be decoded. Such characters are tolerated in comments, where they do no harm. */
function undecoded(
  document: Document.Parsed,
  text: string,
  legacy: string,
  others: readonly SyntaxMistake[],
): SyntaxMistake[] {
  const message = `this character is not valid UTF-8. The file is probably in ${legacy}: save it as UTF-8`
  const found: SyntaxMistake[] = []
  visit(document, {
    Scalar(_, { range }) {
      const [start, end] = range ?? [0, 0]
      const index = text.slice(start, end).indexOf(REPLACEMENT_CHARACTER)
      if (index >= 0) found.push({ offset: start + index, message })
    },
  })
  return found.length > 0 || others.length === 0
    ? found
    : [{ offset: text.indexOf(REPLACEMENT_CHARACTER), message }]
}

/**
 * Finds mistakes that keep syntactically valid YAML from being converted to a value, such as an alias without an
 * anchor.
 */
function unreadable(document: Document.Parsed): SyntaxMistake[] {
  const found: SyntaxMistake[] = []
  const add = (node: unknown, message: string): void => {
    found.push({ offset: (node as Node | null)?.range?.[0] ?? 0, message })
  }
  visit(document, {
    Alias(_, alias, parents) {
      if (alias.resolve(document) !== undefined) return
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
        resolved(pair.value as Node | null, document) !== undefined &&
        mergedMaps(pair, document).length === 0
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
  path: OptionPath,
  atKey: boolean,
): { node: Node | undefined; offset: number } {
  let node = resolved(document.contents, document)
  let offset = node?.range?.[0] ?? 0
  for (const [depth, step] of path.entries()) {
    if (isMap(node)) {
      const pair = pairOf(node, step, document)
      if (pair === undefined) return { node: undefined, offset }
      const keyOffset = (pair.key as Node).range?.[0] ?? offset
      node = resolved(pair.value as Node | null, document)
      const last = depth === path.length - 1
      // Report the key's position for an empty value, which has no position of its own.
      const empty = node === undefined || (isScalar(node) && node.value === null)
      offset = (atKey && last) || empty ? keyOffset : startOf(pair.value as Node, keyOffset)
    } else if (isSeq(node)) {
      const item = node.items[step as number] as Node | undefined
      if (item === undefined) return { node: undefined, offset }
      offset = startOf(item, offset)
      node = resolved(item, document)
    } else {
      return { node: undefined, offset }
    }
  }
  return { node, offset }
}

/** Finds the entry with `key` in the map itself, or otherwise in the maps that are merged into it. */
function pairOf(map: YAMLMap, key: string | number, document: Document.Parsed): Pair | undefined {
  const own = map.items.find(
    (pair) => isScalar(pair.key) && !isMerge(pair) && String(pair.key.value) === String(key),
  )
  if (own !== undefined) return own
  for (const merge of map.items.filter(isMerge)) {
    for (const merged of mergedMaps(merge, document)) {
      const pair = pairOf(merged, key, document)
      if (pair !== undefined) return pair
    }
  }
  return undefined
}

function isMerge({ key }: Pair): boolean {
  return isScalar(key) && key.value === '<<' && key.type === 'PLAIN'
}

/** Returns the maps that a merge key (`<<`) refers to, or an empty list if its value does not consist of maps. */
function mergedMaps(merge: Pair, document: Document.Parsed): YAMLMap[] {
  const value = resolved(merge.value as Node | null, document)
  const maps = isSeq(value) ? value.items.map((one) => resolved(one as Node, document)) : [value]
  return maps.every((one) => isMap(one)) ? maps : []
}

function startOf(node: Node, otherwise: number): number {
  return node.range?.[0] ?? otherwise
}

function resolved(node: Node | null | undefined, document: Document.Parsed): Node | undefined {
  return (isAlias(node) ? node.resolve(document) : node) ?? undefined
}
