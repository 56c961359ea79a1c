/** A reverse proxy that serves a local port under a URL path, and requires HTTP basic authentication. */

import { once } from 'node:events'
import { createServer, get } from 'node:http'

export interface PasswordProxy extends Disposable {
  readonly url: string
  /** The proxy's URL including the user name and the password. */
  readonly urlWithPassword: string
}

const PATH = '/cache/node1'
const CREDENTIALS = 'operator:for-the-proxy'

/** Starts the proxy. It forwards all headers, including Authorization, as nginx does. */
export async function startPasswordProxy(port: number, targetPort: number): Promise<PasswordProxy> {
  const server = createServer(({ url = '', headers }, response) => {
    if (headers.authorization !== `Basic ${btoa(CREDENTIALS)}`)
      response.writeHead(401, { 'www-authenticate': 'Basic realm="proxy"' }).end()
    else if (!url.startsWith(`${PATH}/`)) response.writeHead(404).end()
    else
      get({ host: '127.0.0.1', port: targetPort, path: url.slice(PATH.length), headers }, (answer) =>
        answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers)),
      ).on('error', () => response.destroy())
  })
  await once(server.listen(port, '127.0.0.1'), 'listening')
  return {
    url: `http://127.0.0.1:${port}${PATH}/`,
    urlWithPassword: `http://${CREDENTIALS}@127.0.0.1:${port}${PATH}/`,
    [Symbol.dispose]: () => server.close().closeAllConnections(),
  }
}
