/** Opens TCP connections. */

import dns from 'node:dns'
import { connect, type LookupFunction, type Socket } from 'node:net'
import type { Address } from '../../kernel/address.ts'
import { NameLookups } from '../../kernel/name-lookups.ts'
import { systemClock } from './clock.ts'

export interface Destination extends Address {
  /** The IP address of the host, if it is known without a look-up. */
  readonly ip?: string | undefined
  /** See `DialOptions`. */
  readonly isAdvertised?: boolean | undefined
}

/** All connections share this queue, because the threads of the resolver belong to the process. */
const lookups = new NameLookups<Parameters<Parameters<LookupFunction>[2]>>(systemClock)

/** Returns the options with which `net.connect` or `tls.connect` reaches the destination. */
export function socketOptions(
  { host, port, ip = host, isAdvertised = false }: Destination,
  signal: AbortSignal,
): Address & { readonly lookup: LookupFunction } {
  const lookup: LookupFunction = (name, options, callback) =>
    lookups.lookUp({
      name,
      isAdvertised,
      isWanted: () => !signal.aborted,
      ask: (answered) =>
        dns.lookup(name, { ...options, all: true }, (...result) => answered(result, !result[0])),
      done: ([error, found]) => {
        const first = options.all || !Array.isArray(found) ? undefined : found[0]
        callback(error, first?.address ?? found, first?.family)
      },
    })
  return { host: ip, port, lookup }
}

/** @param signal aborts the connection attempt */
export function connectPlain(destination: Destination, signal: AbortSignal): Promise<Socket> {
  return whenConnected(connect({ ...socketOptions(destination, signal), noDelay: true }), 'connect', signal)
}

/** Resolves when the socket emits `event`, which signals that the connection is established. */
export function whenConnected<S extends Socket>(socket: S, event: string, signal: AbortSignal): Promise<S> {
  return new Promise((resolve, reject) => {
    const abort = (): void => {
      socket.destroy()
      reject(new Error('the connection attempt was aborted'))
    }
    const end = (): void => {
      signal.removeEventListener('abort', abort)
      socket.off('close', closed)
    }
    const closed = (): void => {
      end()
      reject(Object.assign(new Error('the other end closed the connection'), { code: 'ECONNRESET' }))
    }
    if (signal.aborted) {
      abort()
      return
    }
    signal.addEventListener('abort', abort, { once: true })
    socket.once('close', closed)
    socket.once(event, () => {
      end()
      resolve(socket)
    })
    // This listener is never removed, so that a later socket error does not become an uncaught exception.
    socket.on('error', (error) => {
      end()
      reject(error)
    })
  })
}
