/** Opens the HTTP port, if the node has one, with the probes, the metrics and the routes of other modules. */

import type { HttpPort } from '../../adapters/http/http-port.ts'
import { prometheusText } from '../../observability/exposition.ts'
import type { HttpReply } from '../../wire/services/http.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'
import { findNode } from '../process/node-setup.ts'
import type { ProcessContext } from '../process/process-context.ts'
import { answerHttp } from './http-router.ts'
import { StartupProbe } from './startup-probe.ts'

const PROMETHEUS_CONTENT_TYPE = 'text/plain; version=0.0.4; charset=utf-8'

export function httpModule(node: NodeContext, host: ProcessContext): NodeModule {
  const { http, httpUrl, host: hostName } = findNode(host.config, node.options.nodeId)
  if (http === undefined) return {}
  const publicHost = httpUrl?.replace(/^https?:\/\/|(:\d+)?(\/.*)?$/g, '') ?? hostName
  const ports = {
    ...node.ports,
    routes: host.httpRoutes,
    names: [hostName, http.host, publicHost, ...(host.config.httpHosts ?? [])],
    callers: node.callers,
    refused: node.calls.refusals.report,
    table: () => node.dataPlane?.access,
  }
  let port: HttpPort | undefined
  let isStopping = false
  // A node without a majority still counts as alive, because a restart would lose the entries that a recovery needs.
  const whyDead = (): string | undefined => node.failure && 'the node cannot continue; see its log'
  const whyUnready = (): string | undefined => (isStopping ? 'the node is stopping' : host.readiness.obstacle)
  const startup = new StartupProbe(node, host)
  return {
    async start() {
      host.serveHttp([
        { path: '/healthz', access: 'probe', answer: () => probeReply(whyDead()) },
        { path: '/readyz', access: 'probe', answer: () => probeReply(whyDead() ?? whyUnready()) },
        {
          path: '/startupz',
          access: 'probe',
          answer: async () => probeReply(whyDead() ?? (await startup.obstacle())),
        },
        {
          path: '/metrics',
          access: 'monitor',
          answer: () => ({ type: PROMETHEUS_CONTENT_TYPE, body: prometheusText(node.metrics()) }),
        },
      ])
      const { HttpPort } = await import('../../adapters/http/http-port.ts')
      port = new HttpPort({
        answer: (request) => answerHttp(request, ports),
        tls: host.tls?.port,
        refused: node.calls.refusals.report,
      })
      await port.listen(http)
    },
    drain() {
      isStopping = true
    },
    close: () => port?.close(),
  }
}

/** Builds the reply to a probe. Probes need no credentials, so `cause` must not name any node. */
function probeReply(cause: string | undefined): HttpReply {
  const body = cause === undefined ? 'ok\n' : `unavailable: ${cause}\n`
  return { status: cause === undefined ? 200 : 503, type: 'text/plain', body }
}
