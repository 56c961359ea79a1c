/** What a node tells operators about itself, asked over the network as their commands do. */

import { AdminChannel } from '../../src/adapters/grpc/admin-channel.ts'
import { adminServiceOf, loadProtos } from '../../src/adapters/grpc/proto.ts'
import { adminClient } from '../../src/admin/admin-client.ts'
import type { AdminApi, EventMessage, GetMetricsReply, ListEventsReply } from '../../src/wire/admin.ts'
import { PATIENT } from './patience.ts'

export class ObservedNode implements Disposable {
  /** For polling, which costs half a second of a core each time with a command. */
  readonly admin: AdminApi
  readonly #channel: AdminChannel

  constructor(address: string) {
    this.#channel = new AdminChannel(address, adminServiceOf(loadProtos()))
    this.admin = adminClient([this.#channel], PATIENT.timeout)
  }

  /** @param kinds none: all */
  async events(...kinds: string[]): Promise<readonly EventMessage[]> {
    const request = { afterId: 0, withinMs: 0, kinds }
    const reply = (await this.#channel.call('listEvents', request, PATIENT.timeout)) as ListEventsReply
    return reply.events
  }

  /** Undefined: there is no such series. */
  async figure(name: string, labels: Readonly<Record<string, string>> = {}): Promise<number | undefined> {
    const { families } = (await this.#channel.call('getMetrics', {}, PATIENT.timeout)) as GetMetricsReply
    const samples = families.find((family) => family.name === name)?.samples ?? []
    return samples.find((one) => Object.entries(labels).every(([key, value]) => one.labels[key] === value))
      ?.value
  }

  [Symbol.dispose](): void {
    this.#channel.close()
  }
}
