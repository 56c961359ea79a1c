/** What a node that listens on a port offers to its modules, in addition to `NodeContext`. */

import type { LateService } from '../../adapters/grpc/server/server.ts'
import type { NodeTls } from '../../adapters/tls/node-tls.ts'
import type { ClusterConfig } from '../../config/cluster-config.ts'
import type { TransferBudget } from '../../kernel/memory/transfer-budget.ts'
import type { CalledAdmin } from '../../security/audited-admin.ts'
import type { VouchedToken } from '../../security/callers.ts'
import type { Compression } from '../../snapshot/compression.ts'
import type { AdminRouter } from '../admin/admin-router.ts'
import type { LastStop } from '../events/last-stop.ts'
import type { GatewayClient, GatewayClientOptions } from '../gateway/gateway-client.ts'
import type { HttpRoute } from '../http/http-route.ts'
import type { Readiness } from '../readiness.ts'
import type { ConfigWatch } from './config-watch.ts'

export interface ProcessContext {
  readonly config: ClusterConfig
  /** Compares cluster.yaml with the settings that the cluster uses. Undefined if `config` did not come from a file. */
  readonly configWatch: ConfigWatch | undefined
  readonly tls: NodeTls | undefined
  /** Compresses the records of snapshots and backups, and encrypts them if the configuration has keys. */
  readonly compression: Compression
  /** Undefined in an embedded node. */
  readonly transfers: TransferBudget | undefined
  /** Reports temporary buffers to the node's memory sampling. */
  readonly noteAllocated: (bytes: number) => void
  readonly lastStop: () => LastStop
  readonly readiness: Readiness
  /** Modules register their calls of the admin API here. */
  readonly admin: AdminRouter
  /** The admin API for transports: it checks the caller's permissions and writes the audit log. */
  readonly guardedAdmin: CalledAdmin
  /** Tokens for calls that the node makes in its own name. */
  readonly tokens: () => VouchedToken
  /** Adds services to the node's gRPC port. Call it in `start`. */
  serveGrpc(services: readonly LateService[]): void
  /** Adds routes to the node's HTTP port, if it has one. Call it in `start`. */
  serveHttp(routes: readonly HttpRoute[]): void
  readonly httpRoutes: readonly HttpRoute[]
  /** Creates a client that reaches this node without a socket. The caller closes it. */
  openClient(options: GatewayClientOptions): GatewayClient
}
