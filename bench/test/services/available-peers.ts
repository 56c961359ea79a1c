/** The clients of the other servers are installed on first use, into one folder for all test files. */

import { createServer, type Server } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { findAvailable } from '../../peers/availability.ts'
import { PEER_NAMES, type PeerName } from '../../peers/peer.ts'

/** Listening on it is the lock, which the system also releases when a process is killed. */
const LOCK_PORT = 24_199
const WAIT_MS_MAX = 600_000

/** Installs what is missing. One process does so at a time, and the others wait until the folder is complete. */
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
