/**
 * The fuzz target for the Redis proxy's command parser. Each input is parsed both in one piece and in small chunks, and
 * the results must match.
 */

import { deepStrictEqual } from 'node:assert'
import { CacheError } from '../../../src/kernel/errors.ts'
import { encodeReply, ReplyError } from '../../../src/proxy/resp/reply.ts'
import { RequestParser } from '../../../src/proxy/resp/request-parser.ts'
import { bytesOfText, type Target, target } from '../target.ts'

function parse(input: Uint8Array, chunkBytes: number): { commands: string[][]; error?: string } {
  const parser = new RequestParser()
  const commands: string[][] = []
  try {
    for (let at = 0; at < input.length; at += chunkBytes) {
      parser.push(Buffer.from(input.subarray(at, at + chunkBytes)))
      for (let words = parser.next(1 << 20); words; words = parser.next(1 << 20)) commands.push(words)
    }
    return { commands }
  } catch (error) {
    if (!(error instanceof ReplyError)) throw error
    return { commands, error: error.message }
  }
}

const write = (commands: string[][]): Uint8Array =>
  Buffer.from(commands.map((words) => encodeReply(words, 2)).join(''), 'latin1')

export const redisRequests: Target = target<string[][]>({
  name: 'Redis requests',
  samples: () => [
    write([
      ['SET', 'k', '\xff\r\n'.repeat(20), 'EX', '5'],
      ['GET', ''],
    ]),
    bytesOfText('PING\r\n\r\nGET  k\nSET "a b" "\\x41"\n*0\r\n'),
  ],
  words: ['\r\n', '*', '$', '*1\r\n', '$0\r\n\r\n', '-1', '9999999999', ' HTTP/1.1', '"'],
  read(input) {
    const whole = parse(input, input.length)
    deepStrictEqual(parse(input, 1 + (input.length % 7)), whole)
    if (whole.error !== undefined) throw new CacheError('PROTOCOL_ERROR', whole.error)
    return whole.commands
  },
  write,
  refusals: ['PROTOCOL_ERROR'],
})
