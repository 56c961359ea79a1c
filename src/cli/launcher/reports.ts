/** Builds the texts that the launcher prints about a local cluster. */

import { join, relative } from 'node:path'
import { dashboardUrl } from '../../config/http-url.ts'
import { certificatesOf } from '../../config/tls.ts'
import { escapeExceptNewlines } from '../../kernel/text/one-line.ts'
import { ADMIN } from '../connection/tls.ts'
import { table } from '../terminal/table.ts'
import type { LocalCluster } from './local-cluster.ts'
import type { LocalState } from './start-wait.ts'
import { outputOf } from './work-signs.ts'

/**
 * Builds the message for a cluster that has started. The text begins with `ready`, so that scripts can wait for that
 * word.
 * @param hints suggestions for what the user can do next
 */
export function welcomeText({ config, home, nodes }: LocalCluster, hints: readonly string[]): string {
  const addresses = nodes.map(({ address }) => address)
  const subject =
    nodes.length === 1 ? `1 node of ${config.name} serves` : `${nodes.length} nodes of ${config.name} serve`
  const shown = nodes.find(({ http }) => http !== undefined)
  const dashboard = shown ? dashboardUrl(shown, config) : 'none, because no node has an `http` address'
  const files = config.tls && certificatesOf(config.tls, ADMIN)
  const tls =
    files &&
    `, tls: { ca: '${displayPath(files.ca)}', cert: '${displayPath(files.cert)}', key: '${displayPath(files.key)}' }`
  return escapeExceptNewlines(`ready  ${subject} at ${addresses.join(', ')}

Dashboard: ${dashboard}

Try it: put this into try.mjs in this folder and run \`node try.mjs\`.

  import { connect } from 'ringcache'

  const cache = await connect({ nodes: ['${addresses[0]}']${tls ?? ''} })
  await cache.set('user:1', { name: 'Ada' }, { ttl: '10m' })
  console.log(await cache.get('user:1'))
  await cache.close()

${[`Logs: ${displayPath(join(home.folder, '*.log'))}`, ...hints].join(' · ')}
`)
}

export function stateTable({ nodes }: LocalCluster, states: readonly LocalState[]): string {
  const rows = nodes.map(({ id, address, process }, i) => {
    const pid = process.pid()
    const figures = pid === undefined ? '' : outputOf('ps', ['-o', 'rss=,etime=', '-p', String(pid)])
    const [residentKib, elapsed = '-'] = figures.split(/\s+/)
    const memory = residentKib ? `${Math.round(Number(residentKib) / 1024)} MiB` : '-'
    return [id, address, states[i] ?? '', String(pid ?? '-'), elapsed, memory]
  })
  return table(['NODE', 'ADDRESS', 'STATE', 'PID', 'UP', 'MEMORY'], rows)
}

function displayPath(file: string): string {
  const path = relative(process.cwd(), file)
  return path.startsWith('..') ? file : path
}
