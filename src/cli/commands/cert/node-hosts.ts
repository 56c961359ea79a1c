/** The names and IP addresses for which the certificate of a node is valid. */

import { hostname, networkInterfaces } from 'node:os'
import { isWildcard } from '../../../kernel/address.ts'

/**
 * The loopback names that every node certificate includes, so that the node can also be reached from its own machine.
 */
const LOCAL = ['localhost', '127.0.0.1', '::1']

/**
 * @param host the host of the node's address. A wildcard such as 0.0.0.0 expands to this machine's host name and
 * addresses.
 */
export function hostsOf(host: string): readonly string[] {
  const own = isWildcard(host)
    ? [
        hostname(),
        ...Object.values(networkInterfaces()).flatMap((some = []) => some.map(({ address }) => address)),
      ]
    : [host]
  return [...new Set([...own.map((one) => one.replace(/%.*$/, '').toLowerCase()), ...LOCAL])]
}
