/**
 * `npm start`: prepares the checkout, runs the nodes of cluster.yaml as child processes and shows their state until
 * Ctrl-C, which stops them gracefully. On a terminal the table is redrawn in place; elsewhere each change is printed as
 * a line.
 *
 * `-- --nodes N` and `-- --config FILE` work as in scripts/cluster.mjs. Once all nodes serve, it prints a line that
 * begins with `ready`. Exit codes: 0 stopped by the user, 1 wrong usage, configuration or build, 3 a node does not
 * serve.
 */

import './node-version.cjs'
import path from 'node:path'
import { parseArgs } from 'node:util'
import { PrepareError, prepare, root } from './prepare.mjs'

const SERVE_TIMEOUT_MS = 30_000
const REDRAW_MS = 1000
const HELP = `Usage: npm start -- [options]

Build ringcache and run a cluster on this machine until you press Ctrl-C.

Options:
  --config <file>  configuration file (default: cluster.yaml)
  --nodes <count>  run this many nodes, on consecutive ports
  -h, --help       show this help

Example:
  npm start -- --nodes 5`

/** Imported after `prepare`, which installs the packages that these modules need. */
const launcher = {}
const children = []
let stopping

try {
  await main()
} catch (error) {
  await stop()
  if (!(error instanceof PrepareError) && error.exitCode === undefined) throw error
  console.error(error.message)
  process.exit(error.exitCode ?? 1)
}

async function main() {
  const options = readOptions()
  if (options === undefined) return console.log(HELP)
  prepare()
  Object.assign(
    launcher,
    await import('./launcher/cluster-files.mjs'),
    await import('./launcher/node-process.mjs'),
    await import('./launcher/table.mjs'),
  )
  const cluster = await launcher.loadCluster(options)
  await refuseSecond(cluster)
  for (const name of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(name, () => finish())
  for (const node of cluster.nodes) await launcher.checkPort(cluster, node)
  for (const node of cluster.nodes) {
    console.log(`starting ${node.id} at ${node.address} …`)
    children.push({ node, process: await launcher.startNode(cluster, node, { tied: true }) })
  }
  await launcher.waitUntilServing(cluster.nodes, SERVE_TIMEOUT_MS)
  if (stopping !== undefined) return
  welcome(cluster)
  await watch(cluster)
}

/** Returns undefined for --help. */
function readOptions() {
  try {
    const { values } = parseArgs({
      options: {
        config: { type: 'string' },
        nodes: { type: 'string' },
        help: { type: 'boolean', short: 'h' },
      },
    })
    if (values.help) return undefined
    const nodes = values.nodes === undefined ? undefined : Number(values.nodes)
    if (nodes !== undefined && !(Number.isInteger(nodes) && nodes >= 1 && nodes <= 100)) {
      throw new Error(`--nodes is ${values.nodes}; it must be an integer from 1 to 100`)
    }
    return { ...(values.config && { config: values.config }), ...(nodes && { nodes }) }
  } catch (error) {
    throw new PrepareError(`${error.message}\n\n${HELP}`)
  }
}

async function refuseSecond(cluster) {
  const running = cluster.nodes.filter((node) => launcher.pidOf(node) !== undefined)
  if (running.length === 0) return
  const list = running.map((node) => `${node.id} (pid ${launcher.pidOf(node)})`).join(', ')
  throw new launcher.LauncherError(
    `This cluster is already running: ${list}.\nUse it, or stop it with \`${cluster.launcher} down\`.`,
  )
}

function welcome(cluster) {
  const addresses = cluster.nodes.map(({ address }) => address)
  const log = path.relative(root, path.join(cluster.folder, '*.log'))
  const { connect, grpcurl } = credentials(cluster)
  console.log(`
ready  ${addresses.length} nodes of ${cluster.name} serve at ${addresses.join(', ')}
${dashboard(cluster)}
Try it: put this into try.mjs in this folder and run \`node try.mjs\`.

  import { connect } from 'ringcache'

  const cache = await connect({ nodes: ['${addresses[0]}']${connect} })
  await cache.set('user:1', { name: 'Ada', since: new Date() }, { ttl: '10m' })
  console.log(await cache.get('user:1'))
  console.log(await cache.increment('visits'))
  await cache.close()

Or from a shell, on any node, with grpcurl:

  grpcurl ${grpcurl} -d '{"key": "visits"}' ${addresses.at(-1)} ringcache.v1.Cache/Get

Logs: ${log} · kill a node: ${cluster.launcher} kill ${cluster.nodes.at(-1).id} · stop: Ctrl-C
`)
}

function dashboard({ nodes, tls }) {
  const http = nodes.find((node) => node.http)?.http.text.replace(/^(0\.0\.0\.0|\[::\]):/, 'localhost:')
  return http === undefined ? '' : `\nDashboard: ${tls ? 'https' : 'http'}://${http}/\n`
}

/** What the examples need to connect. */
function credentials({ tls }) {
  if (tls === undefined) return { connect: '', grpcurl: '-plaintext' }
  const [ca, cert, key] = [tls.ca, tls.cert, tls.key].map((file) => path.relative(root, file))
  return {
    connect: `, tls: { ca: '${ca}', cert: '${cert}', key: '${key}' }`,
    grpcurl: `-cacert ${ca} -cert ${cert} -key ${key}`,
  }
}

/** Runs until everything is stopped. */
async function watch(cluster) {
  const live = process.stdout.isTTY === true
  let drawn = 0
  const before = new Map()
  while (stopping === undefined) {
    const { rows } = await launcher.statusOf(cluster)
    if (stopping !== undefined) break
    if (live) {
      const lines = launcher.renderTable(rows, true)
      process.stdout.write(`${drawn > 0 ? `\u001b[${drawn}A` : ''}\u001b[J${lines.join('\n')}\n`)
      drawn = lines.length
    } else {
      for (const { node, state } of rows) {
        if (before.has(node.id) && before.get(node.id) !== state) console.log(`${node.id} is ${state}`)
        before.set(node.id, state)
      }
    }
    await launcher.pause(REDRAW_MS)
  }
  await stopping
}

function finish() {
  if (stopping !== undefined) return
  console.log('\nstopping …')
  stop().then(() => {
    console.log('stopped')
    process.exit(0)
  })
}

function stop() {
  stopping ??= Promise.all(children.map(({ node }) => launcher.stopNode(node)))
  return stopping
}
