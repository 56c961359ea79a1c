/** The names and IP addresses for which the certificate of a node is valid. */

import { hostname, networkInterfaces } from 'node:os'
import { isWildcard } from '../../../kernel/address.ts'

/** The machine of a node reaches it by these, too. */
const LOCAL = ['localhost', '127.0.0.1', '::1']

/** @param host from the address of the node; one that stands for all addresses of a machine means those of this one */
export function hostsOf(host: string): readonly string[] {
  const own = isWildcard(host)
    ? [
        hostname(),
        ...Object.values(networkInterfaces()).flatMap((some = []) => some.map(({ address }) => address)),
      ]
    : [host]
  return [...new Set([...own.map((one) => one.replace(/%.*$/, '').toLowerCase()), ...LOCAL])]
}
