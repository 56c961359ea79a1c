/**
 * The network between the processes of a chaos run or a benchmark. Nodes and clients are its endpoints (`End`). The
 * link from one endpoint to another can be cut, slowed down or reset, separately for each direction.
 *
 * There are three implementations:
 * - `ProxyNetwork` runs a TCP proxy for every pair of endpoints, and needs no privileges.
 * - `NamespaceNetwork` needs root on Linux. Every endpoint has its own network namespace and packets are dropped in
 *   transit, so that both TCP stacks experience a real cut (lost packets, retransmissions, connection attempts that
 *   hang).
 * - `DirectNetwork` connects the endpoints directly, and cannot inject faults.
 *
 * In every implementation a node has a single address, at which the node listens and which the topology lists.
 */

/** The name of a network endpoint, which is a node or a client. */
export type End = string

/** The command line and environment that start a process at a given endpoint of the network. */
export interface Launch {
  readonly command: string
  readonly args: readonly string[]
  readonly env: Readonly<Record<string, string>>
}

export type NetworkKind = 'proxy' | 'namespaces' | 'direct'

export interface Network extends AsyncDisposable {
  readonly kind: NetworkKind
  /** Whether this network supports the methods `cut`, `delay` and `reset`. */
  readonly abilities: { readonly cut: boolean; readonly delay: boolean; readonly reset: boolean }
  /** A one-line description of the network, for the report. */
  readonly about: string
  /**
   * Adds a node, which is an endpoint with a listening port. Call `addNode` or `addClient` once for each endpoint
   * before launching a process there.
   */
  addNode(node: End): Promise<void>
  addClient(client: End): Promise<void>
  /** Returns the `host:port` at which a node listens and is reached. */
  addressOf(node: End): string
  /** Returns the command line and environment that run `command` at the endpoint `end`. */
  launch(end: End, command: string, args: readonly string[]): Launch
  /** Notifies the network that a node's process has started listening, or has exited. */
  nodeIsUp(node: End, up: boolean): void
  /** Silently blocks all traffic that `from` sends to `to`. */
  cut(from: End, to: End): Promise<void>
  /** Removes any cut or delay on the traffic that `from` sends to `to`. */
  heal(from: End, to: End): Promise<void>
  /** Delays the traffic that `from` sends to `to` by `delayMs`. */
  delay(from: End, to: End, delayMs: number): Promise<void>
  /** Resets every connection between the two endpoints. */
  reset(one: End, other: End): Promise<void>
}
