/**
 * A minimal Node.js server and client, which serve as a baseline. The server answers each socket read with the same
 * bytes, and the client only counts the bytes. No cache on Node.js can answer single reads faster.
 */

import { connect } from 'node:net'
import { accepts } from '../../test/harness/processes.ts'
import type { Servers } from '../peers/peer.ts'
import { ServerProcess } from '../peers/servers/process.ts'

export const ANSWER_BYTES = 1000
const REQUEST = Buffer.alloc(30)
const READ_BUFFER = Buffer.alloc(64 * 1024)
/**
 * The source code of the server. The server reads through the socket option `onread`, which can be set only when a
 * socket is constructed. It therefore wraps the handle of each accepted connection in a new socket.
 */
const PROGRAM = `
  const net = require('node:net')
  const [buffer, answer] = [Buffer.alloc(65536), Buffer.alloc(${ANSWER_BYTES})]
  net.createServer({ pauseOnConnect: true, noDelay: true }, (accepted) => {
    const onread = { buffer, callback: () => void socket.write(answer) }
    const socket = new net.Socket({ handle: accepted._handle, onread }).on('error', () => {}).resume()
  }).listen(Number(process.argv[1]), '127.0.0.1')`

export async function startEmptyServer(port: number): Promise<Pick<Servers, 'addresses' | 'pids' | 'stop'>> {
  const server = new ServerProcess(process.execPath, () => ['-e', PROGRAM, String(port)])
  await server.waitFor('listening', () => accepts(port))
  return { addresses: [`127.0.0.1:${port}`], pids: [server.pid], stop: () => server.stop() }
}

/**
 * Connects to the server, and returns a function that makes one round trip. Calls of that function must not overlap.
 */
export function connectToEmptyServer(address: string): () => Promise<void> {
  let missingBytes = 0
  let answered = (): void => {}
  const callback = (bytes: number): boolean => {
    missingBytes -= bytes
    if (missingBytes === 0) answered()
    return true
  }
  const port = Number(address.split(':')[1])
  const socket = connect({
    host: '127.0.0.1',
    port,
    noDelay: true,
    onread: { buffer: READ_BUFFER, callback },
  })
  return () =>
    new Promise((resolve) => {
      missingBytes = ANSWER_BYTES
      answered = resolve
      socket.write(REQUEST)
    })
}
