/**
 * Finds the entries of a long list that an invalidation may apply to, so that many invalidations do not each scan the
 * whole list. Keys are indexed by a trie whose nodes are split on first use. A pattern that begins with a wildcard
 * has all entries as its candidates. So do tags, because indexing them would cost more than ten scans.
 */

/** Selects entries by their tags, by a pattern for their stored keys, or by the prefix of their keys. */
export type EntrySelection =
  { readonly tags: ReadonlySet<string> } | { readonly pattern: Uint8Array } | { readonly prefix: string }

interface IndexedEntry {
  readonly key: string
}

/** The entries whose keys share a prefix. `children` groups them by the next character. */
interface TrieNode<E> {
  readonly entries: E[]
  children?: Map<string, TrieNode<E>>
}

/**
 * Matches the literal ASCII text at the start of a pattern. It must be shorter than the part of a long key that stays
 * unhashed (target.ts), because patterns apply to stored keys.
 */
const LITERAL_START = /^[^*?[\\\x80-\xff]{0,64}/

export class ListIndex<E extends IndexedEntry> {
  readonly #keyPrefix: string
  readonly #root: TrieNode<E>

  /** @param keyPrefix the client's key prefix, which selections include and the keys of the entries do not */
  constructor(keyPrefix: string, entries: E[]) {
    this.#keyPrefix = keyPrefix
    this.#root = { entries }
  }

  /** Returns a superset of the selected entries, in the order of the list. */
  candidates(selection: EntrySelection): readonly E[] {
    if ('prefix' in selection) return this.#startingWith(selection.prefix)
    if ('pattern' in selection)
      return this.#startingWith(
        LITERAL_START.exec(Buffer.from(selection.pattern).toString('latin1'))?.[0] ?? '',
      )
    return this.#root.entries
  }

  #startingWith(prefix: string): readonly E[] {
    if (!this.#keyPrefix.startsWith(prefix.slice(0, this.#keyPrefix.length))) return []
    const keyStart = prefix.slice(this.#keyPrefix.length)
    let node: TrieNode<E> | undefined = this.#root
    for (let at = 0; node !== undefined && at < keyStart.length; at++) {
      node.children ??= splitNode(node, at)
      node = node.children.get(keyStart.charAt(at))
    }
    return node?.entries ?? []
  }
}

/** Groups the entries by one character of their keys. If all have the same character, their array is not copied. */
function splitNode<E extends IndexedEntry>(node: TrieNode<E>, at: number): Map<string, TrieNode<E>> {
  const { entries } = node
  const first = entries[0]?.key.charAt(at) ?? ''
  if (entries.every(({ key }) => key.charAt(at) === first)) return new Map([[first, { entries }]])
  const children = new Map<string, TrieNode<E>>()
  for (const entry of entries) {
    const child = children.get(entry.key.charAt(at))
    if (child === undefined) children.set(entry.key.charAt(at), { entries: [entry] })
    else child.entries.push(entry)
  }
  return children
}
