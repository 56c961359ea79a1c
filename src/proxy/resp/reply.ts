/**
 * Replies, and their encoding in RESP2 and RESP3 (https://redis.io/docs/latest/develop/reference/protocol-spec/).
 *
 * Throughout the proxy, bytes are held in strings with one character for each byte. Such strings are cheap to slice,
 * compare and join, and a socket writes them without conversion.
 */

/** A string that holds raw bytes, one byte per character. */
export type Binary = string

export type Protocol = 2 | 3

/** A reply to a Redis client. A string is encoded as a RESP bulk string, and a number as a RESP integer. */
export type Reply = Binary | number | bigint | null | ReplyError | Marked | Reply[]

type Marked =
  | { readonly type: 'status'; readonly text: Binary }
  /** Human-readable text. In RESP2, it is sent as a bulk string. */
  | { readonly type: 'verbatim'; readonly text: Binary }
  | { readonly type: 'nullArray' }
  /**
   * In a `map`, the items alternate between key and value. With `several`, each item is sent as a separate reply to the
   * same command.
   */
  | { readonly type: 'map' | 'push' | 'several'; readonly items: Reply[] }
  /** Key-value pairs whose keys may repeat. In RESP3, each pair is sent as an array. */
  | { readonly type: 'pairs'; readonly items: Reply[] }

/**
 * An error reply, which a command may either return or throw. The message begins with the error code, such as `ERR`.
 */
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

/** Estimates the encoded size of a reply. */
export function replyBytes(reply: Reply): number {
  if (Array.isArray(reply)) return reply.reduce((sum: number, item) => sum + replyBytes(item), 8)
  if (typeof reply === 'object' && reply !== null && 'items' in reply) return replyBytes(reply.items)
  return typeof reply === 'string' ? reply.length + 8 : 8
}

function encodeVerbatim(text: Binary, protocol: Protocol): Binary {
  return protocol === 3 ? `=${text.length + 4}\r\ntxt:${text}\r\n` : encodeReply(text, protocol)
}

function encodeAll(replies: readonly Reply[], protocol: Protocol): Binary {
  // Use `join` rather than `+` to get a flat string. With `+`, V8 would keep a tree of the parts (a rope), which takes
  // many times as much memory if the parts are short.
  return replies.map((reply) => encodeReply(reply, protocol)).join('')
}

/** Replaces line breaks by spaces, because a client would parse the text after a line break as another reply. */
function oneLine(text: Binary): Binary {
  return text.replace(/[\r\n]/g, ' ')
}
