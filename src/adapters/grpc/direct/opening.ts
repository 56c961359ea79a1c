/**
 * How two of our own ends recognise each other (docs/internals/decisions/0038-the-direct-path.md).
 *
 *     dialler   the preface of HTTP/2, and SETTINGS with our own setting
 *     node      the same SETTINGS
 *     dialler   the acknowledgement, HEADERS with the path of the service, and DATA
 *     node      the acknowledgement, HEADERS with the status 200, and DATA
 *
 * The dialler opens no stream until the node has answered in this way. So a proxy or an earlier release never sees a request on
 * the connection that is given up, and no operation can run twice.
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
 * @returns whether the other end takes the direct path. If not, the connection is of no further use.
 * @throws when the connection ends first
 */
export async function offerDirect(socket: Socket): Promise<boolean> {
  socket.write(OFFER)
  return (await readOneOf(socket, [SETTINGS])) === 0
}

/**
 * @returns the service that the other end asks for. Undefined if it opens in another way; its bytes can then be read again.
 * @throws when the connection ends first, or if it offers the direct path and then asks for no service
 */
export async function acceptDirect(socket: Socket): Promise<StreamService | undefined> {
  if ((await readOneOf(socket, [OFFER])) < 0) return undefined
  socket.write(SETTINGS)
  const service = SERVICES[await readOneOf(socket, REQUESTS)]
  if (service === undefined)
    throw new CacheError('PROTOCOL_ERROR', 'the direct path has only Exchange streams')
  return service
}

/** Consumes the expected bytes, which may arrive in pieces. @returns their index, or -1 as soon as other bytes have arrived */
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
        const index = expected.findIndex((bytes) => agree(bytes, seen))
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

/** Whether one begins with the other. */
function agree(a: Buffer, b: Buffer): boolean {
  const length = Math.min(a.length, b.length)
  return a.compare(b, 0, length, 0, length) === 0
}
