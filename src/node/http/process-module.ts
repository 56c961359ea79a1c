/** Opens the HTTP port, if the node has one, with the probes, the metrics and the routes of other modules. */

import type { HttpPort } from '../../adapters/http/http-port.ts'
import { prometheusText } from '../../adapters/prometheus/exposition.ts'
import type { HttpReply } from '../../wire/http.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'
import { findNode } from '../process/node-setup.ts'
import type { ProcessContext } from '../process/process-context.ts'
import { answerHttp } from './http-router.ts'

const EXPOSITION = 'text/plain; version=0.0.4; charset=utf-8'

export function httpModule(node: NodeContext, host: ProcessContext): NodeModule {
  const { http, httpUrl, host: name } = findNode(host.config, node.options.nodeId)
  if (http === undefined) return {}
  const linked = httpUrl?.replace(/^.*\/\/|(:\d+)?\/?$/g, '') ?? name
  const ports = {
    ...node.ports,
    routes: host.httpRoutes,
    names: [name, http.host, linked, ...(host.config.httpHosts ?? [])],
    callers: node.callers,
    table: () => node.dataPlane?.access,
  }
  let port: HttpPort | undefined
  let isStopping = false
  const isSound = (): boolean => node.failure === undefined
  const isReady = (): boolean => isSound() && !isStopping && node.dataPlane !== undefined
  return {
    async start() {
      host.serveHttp([
        { path: '/healthz', access: 'probe', answer: () => probe(isSound()) },
        { path: '/readyz', access: 'probe', answer: () => probe(isReady()) },
        {
          path: '/metrics',
          access: 'monitor',
          answer: () => ({ type: EXPOSITION, body: prometheusText(node.metrics()) }),
        },
      ])
      const { HttpPort } = await import('../../adapters/http/http-port.ts')
      port = new HttpPort({ answer: (request) => answerHttp(request, ports), tls: host.tls?.port })
      await port.listen(http)
    },
    drain() {
      isStopping = true
    },
    close: () => port?.close(),
  }
}

function probe(isGood: boolean): HttpReply {
  return { status: isGood ? 200 : 503, type: 'text/plain', body: isGood ? 'ok\n' : 'unavailable\n' }
}
