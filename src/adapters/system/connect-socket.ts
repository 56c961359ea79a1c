/** Opens TCP connections. */

import { connect, type Socket } from 'node:net'
import type { Address } from '../../kernel/address.ts'

export interface Destination extends Address {
  /** The IP address of the host, if it is known without a look-up. */
  readonly ip?: string | undefined
}

/** @param signal aborts the connection attempt */
export function connectPlain({ host, port, ip = host }: Destination, signal: AbortSignal): Promise<Socket> {
  return whenConnected(connect({ host: ip, port, noDelay: true }), 'connect', signal)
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
