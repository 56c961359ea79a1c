/**
 * Opens the connection of an Exchange stream, and chooses between the direct path (ringcache's own minimal HTTP/2) and
 * node:http2.
 *
 * The direct path is tried first on every connection, and a failure is not remembered, so an upgraded node gets the
 * direct path at once. Falling back to node:http2 takes a second connection, which costs little because streams are
 * long-lived.
 */

import type { Socket } from 'node:net'
import { parseAddress } from '../../../kernel/address.ts'
import { invalidArgument } from '../../../kernel/errors.ts'
import type { Dialer, DialOptions } from '../../../wire/transport.ts'
import { connectPlain } from '../../system/connect-socket.ts'
import type { TlsConnector } from '../../tls/tls-connector.ts'
import type { DialledCarrier } from '../carrier.ts'
import { NARROW_WINDOW_BYTES, WINDOW_BYTES } from '../channel-options.ts'
import { DialledDirect } from '../direct/direct-ends.ts'
import { offerDirect } from '../direct/opening.ts'
import { connectThrough } from '../tunnel-socket.ts'
import { DialledHttp2 } from './dialled-http2.ts'

export interface DialSettings {
  /** The connector for encrypted connections, or undefined if connections are not encrypted. */
  readonly tls: TlsConnector | undefined
  readonly isDirect: boolean
  /** Opens the streams to relays. */
  readonly dialer: Dialer
}

/**
 * Connects to `address` and calls `opened` with the carrier, unless `signal` has aborted the attempt.
 * @throws CacheError if the address is invalid or the TLS checks fail, or a Node.js error if no connection can be made
 */
export async function dial(
  address: string,
  { service, lane, relay, ip, isAdvertised }: DialOptions,
  { tls, isDirect, dialer }: DialSettings,
  signal: AbortSignal,
  opened: (carrier: DialledCarrier) => void,
): Promise<void> {
  const parsed = parseAddress(address)
  if (parsed === undefined) throw invalidArgument(`${address} is not a valid address; use host:port`)
  const target = { ...parsed, ip, isAdvertised }
  let socket: Socket | undefined
  const connect = async (): Promise<Socket> => {
    socket?.destroy()
    signal.throwIfAborted()
    socket = relay && (await connectThrough(dialer, relay, address, signal))
    socket = await (tls?.connect(target, signal, socket) ?? socket ?? connectPlain(target, signal))
    if (signal.aborted) socket.destroy()
    return socket
  }
  const giveUp = (): unknown => socket?.destroy()
  signal.addEventListener('abort', giveUp)
  try {
    const first = await connect()
    const isAccepted = isDirect && (await offerDirect(first))
    const chosen = isAccepted || !isDirect ? first : await connect()
    signal.throwIfAborted()
    const windowBytes = service === 'cluster' && lane === 'relay' ? NARROW_WINDOW_BYTES : WINDOW_BYTES
    const Carrier = isAccepted ? DialledDirect : DialledHttp2
    opened(new Carrier(chosen, address, service, windowBytes))
  } catch (error) {
    giveUp()
    throw error
  } finally {
    signal.removeEventListener('abort', giveUp)
  }
}
