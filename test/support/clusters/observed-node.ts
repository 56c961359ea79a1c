/** Queries the events, metrics and status of a node over the network, as the operator's commands do. */

import { AdminChannel } from '../../../src/adapters/grpc/admin-channel.ts'
import { adminServiceOf, loadProtos } from '../../../src/adapters/grpc/proto.ts'
import { adminClient } from '../../../src/admin/admin-client.ts'
import type {
  AdminApi,
  EventMessage,
  GetMetricsReply,
  ListEventsReply,
} from '../../../src/wire/services/admin.ts'
import { PATIENT } from '../runner/patience.ts'

export class ObservedNode implements Disposable {
  /** The node's admin API. Use it for polling, because running a command costs half a second of CPU time each time. */
  readonly admin: AdminApi
  readonly #channel: AdminChannel

  constructor(address: string) {
    this.#channel = new AdminChannel(address, adminServiceOf(loadProtos()))
    this.admin = adminClient([this.#channel], PATIENT.timeout)
  }

  /** @param kinds the kinds of events to list. All events are listed if no kind is given. */
  async events(...kinds: string[]): Promise<readonly EventMessage[]> {
    const request = { afterId: 0, withinMs: 0, kinds }
    const reply = (await this.#channel.call('listEvents', request, PATIENT.timeout)) as ListEventsReply
    return reply.events
  }

  /** Returns the value of a metric, or undefined if there is no such series. */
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
