/**
 * Serves the dashboard: its files to everybody, and its data to callers with the permission `monitor`. It changes
 * nothing.
 */

import { readDashboardFile } from '../../adapters/http/dashboard-files.ts'
import { dashboardUrl } from '../../config/http-url.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import type { Caller } from '../../security/audited-admin.ts'
import type { RegionRecord, Topology } from '../../topology/topology.ts'
import { CHARTED_REGIONS_MAX, type DashboardRoutes } from '../../wire/services/dashboard.ts'
import { requireTopology } from '../admin/topology-changes.ts'
import type { GatewayClient } from '../gateway/gateway-client.ts'
import { type HttpRoute, jsonReply } from '../http/http-route.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'
import { findNode } from '../process/node-setup.ts'
import type { ProcessContext } from '../process/process-context.ts'
import { survey } from '../process/survey.ts'
import { backupsOf } from './backup-view.ts'
import { ClusterViews } from './cluster-views.ts'
import { inspectKey } from './key-inspection.ts'
import { listKeys } from './key-listing.ts'
import { NodeReports } from './node-reports.ts'

const CONTENT_TYPES_BY_FILE = {
  'index.html': 'text/html',
  'main.js': 'text/javascript',
  'style.css': 'text/css',
  'icon.svg': 'image/svg+xml',
} as const

/** The page may load only its own files and data. Trusted Types keep its scripts from inserting strings as HTML. */
const CONTENT_SECURITY_POLICY = [
  ...['script', 'style', 'img', 'connect'].map((kind) => `${kind}-src 'self'`),
  ...['default-src', 'base-uri', 'form-action', 'frame-ancestors', 'trusted-types'].map(
    (name) => `${name} 'none'`,
  ),
  "require-trusted-types-for 'script'",
].join('; ')

const KEY_REQUESTS_MAX = 4
const KEY_REQUEST_TIMEOUT_MS = 5_000

type DataRoutes = {
  readonly [Route in keyof DashboardRoutes]: (
    caller: Caller,
    query: URLSearchParams,
  ) => Promise<DashboardRoutes[Route]>
}

export function dashboardModule(node: NodeContext, host: ProcessContext): NodeModule {
  const url = dashboardUrl(findNode(host.config, node.options.nodeId), host.config)
  const reports = new NodeReports(node, host.guardedAdmin, url)
  const views = new ClusterViews(node, host.admin.api, async () =>
    survey(node, host, requireTopology(node.admin)),
  )
  const dataRoutes: DataRoutes = {
    overview: (caller) => views.overview(caller),
    history: (caller, query) => {
      const [afterMs, regions] = [Number(query.get('after')), query.getAll('region')]
      if (!Number.isSafeInteger(afterMs) || regions.length > CHARTED_REGIONS_MAX)
        throw invalidArgument(`give a time in milliseconds and at most ${CHARTED_REGIONS_MAX} regions`)
      return views.history(caller, afterMs, regions)
    },
    hot: (caller) => views.hot(caller),
    big: (caller) => views.big(caller),
    slow: (caller) => views.slow(caller),
    clients: (caller) => views.clients(caller),
    advice: (caller) => views.advice(caller),
    events: (caller) => views.events(caller),
    backups: (caller) => backupsOf(node, host.guardedAdmin, caller),
    ...keyRoutes(node, host),
  }
  const routes: HttpRoute[] = [
    ...Object.entries(CONTENT_TYPES_BY_FILE).map(
      ([name, type]): HttpRoute => ({
        path: name === 'index.html' ? '/' : `/dashboard/${name}`,
        access: 'page',
        answer: async () => ({
          type: `${type}; charset=utf-8`,
          body: await readDashboardFile(name),
          headers: { 'content-security-policy': CONTENT_SECURITY_POLICY },
        }),
      }),
    ),
    ...Object.entries(dataRoutes).map(
      ([name, load]): HttpRoute => ({
        path: `/dashboard/${name}`,
        access: 'monitor',
        answer: async (query, caller) => jsonReply(await load(caller, query)),
      }),
    ),
  ]
  return {
    start: () => {
      reports.start()
      host.serveHttp(routes)
    },
    close: () => reports.close(),
  }
}

/** The routes that read from a region, each time with a client that has the caller's identity and permissions. */
function keyRoutes(node: NodeContext, host: ProcessContext): Pick<DataRoutes, 'key' | 'keys'> {
  let activeRequests = 0
  const readAsCaller = async <Reply>(
    { identity }: Caller,
    query: URLSearchParams,
    read: (client: GatewayClient, region: RegionRecord, topology: Topology) => Promise<Reply>,
  ): Promise<Reply> => {
    const topology = requireTopology(node.admin)
    const region = topology.regions.find(({ name }) => name === query.get('region'))
    if (region === undefined) throw new CacheError('UNKNOWN_REGION', 'there is no such region')
    if (activeRequests >= KEY_REQUESTS_MAX)
      throw new CacheError('OVERLOADED', `${KEY_REQUESTS_MAX} requests for keys are under way: try again`)
    const client = host.openClient({
      name: 'dashboard',
      token: node.callers.tokensOf(identity),
      timeoutMs: KEY_REQUEST_TIMEOUT_MS,
    })
    activeRequests++
    try {
      return await read(client, region, topology)
    } finally {
      activeRequests--
      await client.close()
    }
  }
  return {
    key: (caller, query) =>
      readAsCaller(caller, query, (client, region, topology) =>
        inspectKey(client, topology, region, query.get('key') ?? ''),
      ),
    keys: (caller, query) =>
      readAsCaller(caller, query, async (client, { name }) =>
        listKeys(
          await client.region(name),
          node.ports.scheduler,
          query.get('prefix') ?? '',
          query.get('cursor') ?? '',
        ),
      ),
  }
}
