/**
 * Determines which of the compared systems ("peers") can be measured on this machine. For each peer that must be
 * skipped, the result gives the reason and a remedy.
 */

import { existsSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { BUILD_VARIABLE } from './build.ts'
import { INSTALL_COMMAND, installLibraries, libraryVersion } from './library.ts'
import type { PeerName } from './peer.ts'
import { PEERS, SERVER_PROGRAM } from './registry.ts'
import { missingRingcache } from './servers/ringcache.ts'

export interface Availability {
  readonly available: readonly PeerName[]
  /** Maps the name of each system that cannot be measured to a one-line message with the reason and a remedy. */
  readonly skipped: Readonly<Record<string, string>>
}

export async function findAvailable(peers: readonly PeerName[], install: boolean): Promise<Availability> {
  let installProblem: string | undefined
  if (install && peers.some(lacksLibrary)) {
    console.log(`installing the other clients: ${INSTALL_COMMAND}`)
    installProblem = await installLibraries()
  }
  const available: PeerName[] = []
  const skipped: Record<string, string> = {}
  for (const peer of peers) {
    const reason = reasonToSkip(peer, installProblem)
    if (reason === undefined) available.push(peer)
    else skipped[peer] = reason
  }
  return { available, skipped }
}

function lacksLibrary(peer: PeerName): boolean {
  const { library } = PEERS[peer]
  return library !== undefined && libraryVersion(library) === undefined
}

function reasonToSkip(peer: PeerName, installProblem: string | undefined): string | undefined {
  const { library, servers } = PEERS[peer]
  if (servers === 'ringcache' || servers === 'ringcache-coherent') return missingRingcache()
  if (servers === 'ringcache-build') {
    const build = process.env[BUILD_VARIABLE]
    return build === undefined ? 'name the folder of the other build with --build' : missingRingcache(build)
  }
  const program = SERVER_PROGRAM[servers]
  if (program !== undefined && !isInPath(program)) {
    return `${program} is not installed: run scripts/install-services.sh as root, or install it by hand`
  }
  if (lacksLibrary(peer)) {
    const detail = installProblem === undefined ? '' : ` (${installProblem})`
    return `the npm package ${library} is not installed: run ${INSTALL_COMMAND}${detail}`
  }
  return undefined
}

function isInPath(program: string): boolean {
  return (process.env['PATH'] ?? '').split(delimiter).some((folder) => existsSync(join(folder, program)))
}
