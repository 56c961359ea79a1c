/** Installs the Redis and memcached client libraries on first use, into one folder that all test files share. */

import { createServer, type Server } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { findAvailable } from '../../peers/availability.ts'
import { PEER_NAMES, type PeerName } from '../../peers/peer.ts'

/**
 * A process holds the installation lock by listening on this port. The operating system releases the port even if the
 * process is killed.
 */
const LOCK_PORT = 24_199
const WAIT_MS_MAX = 600_000

/**
 * Installs missing client libraries, and returns the benchmark clients that can be tested on this machine. A lock
 * ensures that only one process installs at a time.
 */
export async function availablePeers(): Promise<readonly PeerName[]> {
  const lock = await takeLock()
  try {
    return (await findAvailable(PEER_NAMES, true)).available
  } finally {
    lock.close()
  }
}

async function takeLock(): Promise<Server> {
  for (const giveUpMs = performance.now() + WAIT_MS_MAX; ; await sleep(100)) {
    const server = createServer()
    const error = await new Promise<NodeJS.ErrnoException | undefined>((resolve) => {
      server.once('error', resolve).listen(LOCK_PORT, '127.0.0.1', () => resolve(undefined))
    })
    if (error === undefined) return server
    if (error.code !== 'EADDRINUSE' || performance.now() > giveUpMs) throw error
  }
}
