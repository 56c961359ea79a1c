/** Serves the gRPC API for callers without the ringcache client: the calls of proto/cache.proto, and the admin API. */

import { protoFolder } from '../../adapters/grpc/proto-folder.ts'
import { ordinaryServices } from '../../adapters/grpc/server/ordinary-services.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'
import type { ProcessContext } from '../process/process-context.ts'
import { CallerGateways } from './caller-gateways.ts'
import { OpenStreams } from './open-streams.ts'

export function gatewayModule(node: NodeContext, host: ProcessContext): NodeModule {
  const { callers, options, ports } = node
  const gateways = new CallerGateways({
    callers,
    open: (identity) => host.openClient({ token: callers.tokensOf(identity) }),
    transfers: host.transfers,
    valueBytesMax: options.valueBytesMax,
  })
  const streams = new OpenStreams({
    ...ports,
    callers,
    gateways,
    connections: node.connections,
    table: () => node.dataPlane?.access,
    valueBytesMax: options.valueBytesMax,
    noteAllocated: host.noteAllocated,
  })
  return {
    start: () => {
      // Services load on first use. Look for the folder of .proto files now, so that a broken installation fails the
      // start.
      protoFolder()
      const callPorts = {
        callers,
        audit: ports.audit,
        refused: node.calls.refusals.report,
        transfers: host.transfers,
      }
      host.serveGrpc(ordinaryServices(gateways.call, streams.serve, host.guardedAdmin, callPorts))
    },
    drain: () => streams.stop(),
    close: () => gateways.close(),
  }
}
