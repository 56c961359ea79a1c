/** A cluster whose nodes are killed, paused or disconnected while a driver sends calls to it. */

import type { End, Network } from '../../test/harness/network/network.ts'
import type { DriverKind } from './messages.ts'

export const CLIENT: End = 'client1'

export interface FailoverTarget extends AsyncDisposable {
  /** The name of this cluster in the report. */
  readonly name: string
  readonly driver: DriverKind
  readonly network: Network
  readonly addresses: readonly string[]
  /** The network endpoints of all processes in the cluster. */
  readonly ends: readonly End[]
  /** Returns the primary of each key, or undefined for a key that currently has no primary. */
  ownersOf(keys: readonly string[]): Promise<readonly (End | undefined)[]>
  /** Whether every key has all its replicas and no change is in progress. */
  isWhole(): Promise<boolean>
  /** Kills a node with SIGKILL. */
  kill(node: End): Promise<void>
  /** Stops a node gracefully with SIGTERM. */
  stop(node: End): Promise<void>
  restart(node: End): Promise<void>
  pause(node: End): void
  resume(node: End): void
}
