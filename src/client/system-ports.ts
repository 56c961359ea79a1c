/** The ports of a client that runs in a real process. */

import { keysFrom } from '../adapters/keys/key-places.ts'
import { newContextSlot } from '../adapters/system/async-context.ts'
import { systemClock } from '../adapters/system/clock.ts'
import { channelObserver } from '../adapters/system/diagnostics-channels.ts'
import { systemRandom } from '../adapters/system/random.ts'
import { systemScheduler } from '../adapters/system/scheduler.ts'
import type { KeyRing } from '../security/key-ring.ts'
import type { ClientPorts } from './client-core.ts'
import { WaitGraph } from './deadlocks/wait-graph.ts'
import type { ClientSettings } from './options/client-options.ts'
import { openKeys } from './options/encryption.ts'

/**
 * All clients of this package share one graph, because a deadlock can involve the loaders or locks of several clients.
 */
const waitGraph = new WaitGraph(newContextSlot())

/** Loads the encryption keys for a lazy client up front, so that `connect` itself reports invalid keys. */
export async function loadEncryptionKeys({ encryption }: ClientSettings): Promise<KeyRing | undefined> {
  return encryption && openKeys(encryption, systemPorts())
}

export function systemPorts(): Omit<ClientPorts, 'dialer'> {
  return {
    clock: systemClock,
    scheduler: systemScheduler,
    random: systemRandom,
    keysFrom,
    waitGraph,
    callObserver: channelObserver,
  }
}
