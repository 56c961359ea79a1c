/**
 * Replies, and their encoding in RESP2 and RESP3 (https://redis.io/docs/latest/develop/reference/protocol-spec/).
 *
 * Throughout the proxy, bytes are held in strings with one character for each byte. Such strings are cheap to slice,
 * compare and join, and a socket writes them without conversion.
 */

/** Bytes, one in each character. */
export type Binary = string

export type Protocol = 2 | 3

/** A string is a bulk string, and a number an integer. */
export type Reply = Binary | number | bigint | null | ReplyError | Marked | Reply[]

type Marked =
  | { readonly type: 'status'; readonly text: Binary }
  /** Text for people to read. RESP2 has a bulk string for it. */
  | { readonly type: 'verbatim'; readonly text: Binary }
  | { readonly type: 'nullArray' }
  /** The items of a map alternate between key and value. `several` are replies of their own to one command. */
  | { readonly type: 'map' | 'push' | 'several'; readonly items: Reply[] }
  /** Like a map whose keys can repeat. RESP3 has an array for each pair. */
  | { readonly type: 'pairs'; readonly items: Reply[] }

/** Its message begins with the error's code, such as `ERR`. Commands may return or throw it. */
export class ReplyError extends Error {}

export const status = (text: Binary): Reply => ({ type: 'status', text })
export const OK: Reply = status('OK')

export function binaryOf(text: string): Binary {
  return Buffer.from(text).toString('latin1')
}

export function encodeReply(reply: Reply, protocol: Protocol): Binary {
  if (typeof reply === 'string') return `$${reply.length}\r\n${reply}\r\n`
  if (typeof reply !== 'object') return `:${reply}\r\n`
  if (reply === null) return protocol === 3 ? '_\r\n' : '$-1\r\n'
  if (reply === OK) return '+OK\r\n'
  if (reply instanceof ReplyError) return `-${oneLine(reply.message)}\r\n`
  if (Array.isArray(reply)) return `*${reply.length}\r\n${encodeAll(reply, protocol)}`
  if (reply.type === 'status') return `+${oneLine(reply.text)}\r\n`
  if (reply.type === 'verbatim') return encodeVerbatim(reply.text, protocol)
  if (reply.type === 'nullArray') return protocol === 3 ? '_\r\n' : '*-1\r\n'
  const { type, items } = reply
  if (type === 'several') return encodeAll(items, protocol)
  if (protocol === 2) return encodeReply(items, protocol)
  if (type === 'pairs')
    return encodeReply(
      Array.from({ length: items.length / 2 }, (_, i) => items.slice(2 * i, 2 * i + 2)),
      protocol,
    )
  return `${type === 'map' ? `%${items.length / 2}` : `>${items.length}`}\r\n${encodeAll(items, protocol)}`
}

/** About the length of its encoding. */
export function replyBytes(reply: Reply): number {
  if (Array.isArray(reply)) return reply.reduce((sum: number, item) => sum + replyBytes(item), 8)
  if (typeof reply === 'object' && reply !== null && 'items' in reply) return replyBytes(reply.items)
  return typeof reply === 'string' ? reply.length + 8 : 8
}

function encodeVerbatim(text: Binary, protocol: Protocol): Binary {
  return protocol === 3 ? `=${text.length + 4}\r\ntxt:${text}\r\n` : encodeReply(text, protocol)
}

function encodeAll(replies: readonly Reply[], protocol: Protocol): Binary {
  // With `+`, the result would be a tree of its parts, which takes many times the memory of short ones.
  return replies.map((reply) => encodeReply(reply, protocol)).join('')
}

/** A line break would let the text pass for a further reply. */
function oneLine(text: Binary): Binary {
  return text.replace(/[\r\n]/g, ' ')
}
