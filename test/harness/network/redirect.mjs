/**
 * Redirects each connection to a node through the proxy between this process and that node. `node --import` loads this
 * module into the nodes and clients of a `ProxyNetwork` before their own code. Nothing else is changed, so
 * configurations, topologies and messages keep the real addresses.
 *
 * RINGCACHE_PROXY_ROUTES maps the address of each node to the loopback port of its proxy: `{"127.0.0.1:8100": 8121,
 * …}`.
 */

import { Socket } from 'node:net'

const routes = new Map(Object.entries(JSON.parse(process.env.RINGCACHE_PROXY_ROUTES ?? '{}')))
const connect = Socket.prototype.connect

Socket.prototype.connect = function redirected(...args) {
  // Unwrap the options if necessary, because net.connect() passes its arguments to this method as one array.
  const options = Array.isArray(args[0]) ? args[0][0] : args[0]
  if (typeof options === 'object' && options !== null && options.port !== undefined) {
    const port = routes.get(`${options.host ?? '127.0.0.1'}:${options.port}`)
    if (port !== undefined) options.port = port
  }
  return connect.apply(this, args)
}
