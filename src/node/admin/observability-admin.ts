/** Serves events and metrics of this node to operators. */

import type { NodeEvent } from '../../observability/event-log.ts'
import type * as api from '../../wire/services/admin.ts'
import type { NodeContext } from '../node-context.ts'

export class ObservabilityAdmin implements Partial<api.AdminApi> {
  readonly #node: NodeContext

  constructor(node: NodeContext) {
    this.#node = node
  }

  async listEvents({ afterId, withinMs, kinds }: api.ListEventsRequest): Promise<api.ListEventsReply> {
    const { ports, options, incarnation } = this.#node
    const sinceMs = withinMs > 0 ? ports.clock.wallMs() - withinMs : 0
    const events = ports.observer.events.list({ afterId, sinceMs, kinds }).map(eventView)
    return { nodeId: options.nodeId, incarnation, events }
  }

  async getMetrics(): Promise<api.GetMetricsReply> {
    const { options, incarnation } = this.#node
    return { nodeId: options.nodeId, incarnation, families: this.#node.metrics() }
  }
}

function eventView(event: NodeEvent): api.EventMessage {
  return { ...event, details: JSON.stringify(event.details) }
}
