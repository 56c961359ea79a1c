/**
 * Imitates the DNS of a Kubernetes cluster when loaded with `node --import`. The pod NAME-N in the domain POD_DOMAIN
 * resolves to 127.0.32.(N + 1). Every other name is unknown, so that no query leaves the process.
 */

import dns from 'node:dns'
import { syncBuiltinESMExports } from 'node:module'
import { isIP } from 'node:net'

async function lookup(host, { all = false } = {}) {
  const [, ordinal, domain] = /^[\w-]+-(\d+)\.(.+)$/.exec(host) ?? []
  if (domain !== process.env.POD_DOMAIN && isIP(host) !== 4)
    throw Object.assign(new Error(`getaddrinfo ENOTFOUND ${host}`), { code: 'ENOTFOUND' })
  const found = { address: isIP(host) === 4 ? host : `127.0.32.${Number(ordinal) + 1}`, family: 4 }
  return all ? [found] : found
}

dns.promises.lookup = lookup
dns.promises.resolveTxt = async () => []
dns.lookup = (host, options, callback = options) => {
  lookup(host, options).then(
    (found) => (Array.isArray(found) ? callback(null, found) : callback(null, found.address, 4)),
    callback,
  )
}
syncBuiltinESMExports()
