/**
 * An S3 server for tests, and a proxy in front of it that injects faults. The server is versitygw
 * (https://github.com/versity/versitygw), a separate process that checks signatures and stores objects in a folder.
 */

import { existsSync, mkdirSync, mkdtempSync } from 'node:fs'
import {
  createServer as createHttpServer,
  type IncomingMessage,
  request,
  type ServerResponse,
} from 'node:http'
import { type AddressInfo, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { ServerProcess } from '../../harness/databases/server-process.ts'

const PROGRAM = resolve(import.meta.dirname, '../../../.ringcache/services/bin/versitygw')

export const s3ServerInstalled: boolean = existsSync(PROGRAM)
export const S3_KEY = 'ringcache'
export const S3_SECRET = 'only-for-tests'
export const BUCKET = 'backups'

export type S3Server = ServerProcess & { readonly endpoint: string }

export async function startS3Server(): Promise<S3Server> {
  const address = `127.0.0.1:${await freePort()}`
  const endpoint = `http://${address}`
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-s3-'))
  // Creates the bucket. versitygw treats each subfolder of its data folder as a bucket.
  mkdirSync(join(folder, 'data', BUCKET), { recursive: true })
  mkdirSync(join(folder, 'about'))
  const server = new ServerProcess({
    program: PROGRAM,
    args: ['--port', address, '--quiet', 'posix', '--sidecar', join(folder, 'about'), join(folder, 'data')],
    folder,
    env: { ROOT_ACCESS_KEY_ID: S3_KEY, ROOT_SECRET_ACCESS_KEY: S3_SECRET },
    killSignal: 'SIGKILL',
    probe: async () => void (await fetch(endpoint)),
  })
  await server.start()
  return Object.assign(server, { endpoint })
}

async function freePort(): Promise<number> {
  const server = createServer()
  await new Promise<void>((settle) => server.listen(0, '127.0.0.1', settle))
  const { port } = server.address() as AddressInfo
  await new Promise((settle) => server.close(settle))
  return port
}

/** The fault to inject into a request. With `cut-answer`, the connection is closed partway through the response. */
export type S3Fault = 'none' | 'error-500' | 'slow-down-503' | 'cut' | 'cut-answer' | 'hang'

const CUT_AFTER_BYTES = 700_000

/** An HTTP proxy that forwards requests to `target`, and injects the fault that `faultOf` returns for each request. */
export class FaultyS3 {
  requests = 0
  readonly #server: ReturnType<typeof createHttpServer>

  constructor(target: string, faultOf: (method: string, number: number, path: string) => S3Fault) {
    this.#server = createHttpServer((incoming, answer) => {
      const number = ++this.requests
      const fault = faultOf(incoming.method ?? '', number, incoming.url ?? '')
      if (fault === 'none' || fault === 'cut-answer') pass(target, incoming, answer, fault === 'cut-answer')
      else if (fault === 'cut') incoming.socket.destroy()
      else if (fault !== 'hang') refuse(incoming, answer, fault)
    })
  }

  async listen(): Promise<string> {
    await new Promise<void>((settle) => this.#server.listen(0, '127.0.0.1', settle))
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  async close(): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((settle) => this.#server.close(settle))
  }
}

function refuse(incoming: IncomingMessage, answer: ServerResponse, fault: S3Fault): void {
  const [status, code] = fault === 'slow-down-503' ? [503, 'SlowDown'] : [500, 'InternalError']
  incoming.resume()
  incoming.on('end', () => {
    answer.writeHead(status, { 'content-type': 'application/xml' })
    answer.end(`<?xml version="1.0"?><Error><Code>${code}</Code><Message>as asked</Message></Error>`)
  })
}

function pass(target: string, incoming: IncomingMessage, answer: ServerResponse, cutsAnswer: boolean): void {
  const onward = request(
    new URL(incoming.url ?? '/', target),
    // The headers are forwarded unchanged, because the signature covers the client's `Host` header.
    { method: incoming.method, headers: incoming.headers },
    (response) => {
      answer.writeHead(response.statusCode ?? 502, response.headers)
      let bytes = 0
      response.on('data', (piece: Buffer) => {
        bytes += piece.length
        if (cutsAnswer && bytes > CUT_AFTER_BYTES) incoming.socket.destroy()
        else if (!answer.write(piece)) {
          response.pause()
          answer.once('drain', () => response.resume())
        }
      })
      response.on('end', () => answer.end())
    },
  )
  onward.on('error', () => incoming.socket.destroy())
  incoming.pipe(onward)
}
