/** A forwarded port that can silently drop its connections, as a NAT or a dead machine does. */

import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'

export interface ForgetfulPort extends Disposable {
  /**
   * Discards everything that is sent on the current connections from now on, including their closing. New connections
   * still work.
   */
  forget(): void
}

export async function forgetfulPort(port: number, toPort: number): Promise<ForgetfulPort> {
  const sockets: Socket[] = []
  const forgotten = new Set<Socket>()
  const pass = (from: Socket, to: Socket): void => {
    sockets.push(from)
    from.on('data', (bytes) => forgotten.has(from) || to.write(bytes))
    from.on('close', () => forgotten.has(from) || to.end())
    from.on('error', () => {})
  }
  const server = createServer({ noDelay: true }, (near) => {
    const far = connect({ port: toPort, host: '127.0.0.1', noDelay: true })
    pass(near, far)
    pass(far, near)
  })
  await once(server.listen(port, '127.0.0.1'), 'listening')
  return {
    forget: () => {
      for (const socket of sockets) forgotten.add(socket)
    },
    [Symbol.dispose]: () => {
      server.close()
      for (const socket of sockets) socket.destroy()
    },
  }
}
