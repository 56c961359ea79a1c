/** Connects to this process's own node without a socket, and to all other nodes over the network. */

import type { Scheduler } from '../../kernel/scheduler.ts'
import type { PeerIps } from '../../membership/peer-ips.ts'
import { LoopbackNetwork } from '../../wire/loopback.ts'
import type { Accept, Dialer, DialOptions, FrameHandler, FrameStream } from '../../wire/transport.ts'

export class CompositeDialer implements Dialer {
  readonly #localAddress: string
  readonly #loopbackDialer: Dialer
  readonly #networkDialer: Dialer
  readonly #peerIps: PeerIps | undefined

  /** @param networkDialer is not closed with this dialer, because the node uses it too */
  constructor(
    address: string,
    accept: Accept,
    scheduler: Scheduler,
    networkDialer: Dialer,
    peerIps?: PeerIps,
  ) {
    this.#peerIps = peerIps
    const loopback = new LoopbackNetwork(scheduler)
    loopback.listen(address, accept)
    this.#localAddress = address
    this.#loopbackDialer = loopback.dialer()
    this.#networkDialer = networkDialer
  }

  open(address: string, options: DialOptions, handler: FrameHandler): FrameStream {
    const dialer = address === this.#localAddress ? this.#loopbackDialer : this.#networkDialer
    const learnt = this.#peerIps?.of(address)
    return dialer.open(address, learnt?.state === 'proven' ? { ...options, ip: learnt.ip } : options, handler)
  }

  close(): void {
    this.#loopbackDialer.close()
  }
}
