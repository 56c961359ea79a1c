/**
 * The handshake with which both ends of a connection recognise each other as ringcache
 * (docs/internals/decisions/0038-the-direct-path.md).
 *
 *     dialler   the HTTP/2 preface, and SETTINGS with ringcache's own setting
 *     node      the same SETTINGS
 *     dialler   the acknowledgement, HEADERS with the path of the service, and DATA
 *     node      the acknowledgement, HEADERS with the status 200, and DATA
 *
 * A proxy answers with different SETTINGS. The dialler then abandons the connection and
 * reconnects with node:http2. It has not sent a request at that point, so no operation can run twice.
 */

import type { Socket } from 'node:net'
import { CacheError } from '../../../kernel/errors.ts'
import type { StreamService } from '../../../wire/transport.ts'
import { OFFER, request, SETTINGS } from './frames.ts'

const SERVICES: readonly StreamService[] = ['cache', 'cluster']
const REQUESTS: readonly Buffer[] = SERVICES.map(request)

/** @throws CacheError CONFIGURATION if RINGCACHE_DIRECT is neither on nor off. */
export function isDirectPathOn({
  RINGCACHE_DIRECT: text = '',
}: Readonly<Record<string, string | undefined>>): boolean {
  if (/^(|on|1|true|yes)$/i.test(text.trim())) return true
  if (/^(off|0|false|no)$/i.test(text.trim())) return false
  throw new CacheError('CONFIGURATION', `RINGCACHE_DIRECT is ${JSON.stringify(text)}; give "on" or "off"`)
}

/**
 * Proposes to the peer that the connection use ringcache's own HTTP/2 implementation (the direct path).
 * @returns whether the peer agrees. If the peer does not, the connection cannot be used any further.
 * @throws if the connection ends before the peer answers
 */
export async function offerDirect(socket: Socket): Promise<boolean> {
  socket.write(OFFER)
  return (await readOneOf(socket, [SETTINGS])) === 0
}

/**
 * Accepts the peer's offer to use ringcache's own HTTP/2 implementation (the direct path).
 * @returns the service that the peer requests, or undefined if the peer makes no offer. In that case, the received
 * bytes can be read from the socket again.
 * @throws if the connection ends during the handshake, or if the peer makes the offer and then requests no known
 * service
 */
export async function acceptDirect(socket: Socket): Promise<StreamService | undefined> {
  if ((await readOneOf(socket, [OFFER])) < 0) return undefined
  socket.write(SETTINGS)
  const service = SERVICES[await readOneOf(socket, REQUESTS)]
  if (service === undefined)
    throw new CacheError('PROTOCOL_ERROR', 'the direct path has only Exchange streams')
  return service
}

/**
 * Consumes one of the `expected` byte sequences, which may arrive in pieces.
 * @returns the index of the sequence, or -1 as soon as the received bytes match no sequence
 */
function readOneOf(socket: Socket, expected: readonly Buffer[]): Promise<number> {
  return new Promise((resolve, reject) => {
    let seen = Buffer.alloc(0)
    const stop = (): unknown => socket.off('readable', read).off('end', lost).off('close', lost)
    const lost = (): void => {
      stop()
      reject(socket.errored ?? new Error('the connection was lost'))
    }
    const read = (): void => {
      for (let piece = socket.read(); piece !== null; piece = socket.read()) {
        seen = Buffer.concat([seen, piece])
        const index = expected.findIndex((bytes) => isEitherPrefix(bytes, seen))
        const length = expected[index]?.length ?? 0
        if (seen.length < length) continue
        stop()
        if (seen.length > length) socket.unshift(seen.subarray(length))
        resolve(index)
        return
      }
    }
    if (socket.destroyed) lost()
    else socket.on('readable', read).on('end', lost).on('close', lost)
  })
}

/** Returns whether either buffer is a prefix of the other buffer. */
function isEitherPrefix(a: Buffer, b: Buffer): boolean {
  const length = Math.min(a.length, b.length)
  return a.compare(b, 0, length, 0, length) === 0
}
