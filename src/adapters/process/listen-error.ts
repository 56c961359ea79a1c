/** Explains why a node cannot listen on an address. */

import { CacheError } from '../../kernel/errors.ts'

/** @param which the name of the port followed by a space, or an empty string for the main port */
export function listenError(
  cause: NodeJS.ErrnoException,
  address: string,
  port: number,
  which = '',
): CacheError {
  const messages: Readonly<Record<string, string>> = {
    EADDRINUSE: `port ${port} is already in use on this machine: stop the process that listens on ${address}, or give this node another ${which}port in cluster.yaml`,
    EACCES: `this user may not listen on port ${port}: choose one above 1023 in cluster.yaml`,
    EADDRNOTAVAIL: `${address} is not an address of this machine: correct the node's ${which}address in cluster.yaml`,
    ENOTFOUND: `the host name in ${address} is unknown: correct the node's ${which}address in cluster.yaml`,
  }
  const message = messages[cause.code ?? ''] ?? `cannot listen on ${address}: ${cause.message}`
  return new CacheError('CONFIGURATION', message, { cause })
}
