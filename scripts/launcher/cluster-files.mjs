/**
 * The files of the launcher: the configuration, and next to it the folder `.ringcache` with a pid file and a log per
 * node.
 */

import fs from 'node:fs'
import path from 'node:path'
import { pathToFileURL } from 'node:url'
import { Document, parseDocument } from 'yaml'
import { root } from '../prepare.mjs'

/** An error that the user can fix. It is printed without a stack, and the process exits with this code. */
export class LauncherError extends Error {
  constructor(message, exitCode = 1) {
    super(message)
    this.exitCode = exitCode
  }
}

/**
 * @typedef {{ id: string, address: string, host: string, port: number, http?: { host: string, port: number, text: string }, pidFile: string, logFile: string }} LaunchedNode
 * @typedef {{ ca: string, cert: string, key: string }} ClientFiles
 * @typedef {{ name: string, configFile: string, folder: string, launcher: string, tls?: ClientFiles, nodes: LaunchedNode[] }} Cluster
 *   `launcher`: how a user calls the launcher for this cluster; `tls`: the certificate for administrators
 */

/**
 * Loads the configuration, or derives one with another number of nodes from it.
 * @param {{ config?: string, nodes?: number }} options
 * @returns {Promise<Cluster>}
 */
export async function loadCluster({ config = path.join(root, 'cluster.yaml'), nodes } = {}) {
  const { loadClusterConfig } = await importBuilt('config/load.js')
  const { certificatesOf } = await importBuilt('config/tls.js')
  const original = path.resolve(config)
  const folder = path.join(path.dirname(original), '.ringcache')
  try {
    let loaded = await loadClusterConfig(original)
    let configFile = original
    if (nodes !== undefined && nodes !== loaded.nodes.length) {
      configFile = deriveConfig(original, folder, nodes, loaded)
      loaded = await loadClusterConfig(configFile)
    }
    return {
      name: loaded.name,
      configFile,
      folder,
      launcher: launcherFor(original, nodes),
      ...(loaded.tls && { tls: certificatesOf(loaded.tls, 'admin') }),
      nodes: loaded.nodes.map(({ id, address, host, port, http }) => ({
        id,
        address,
        host,
        port,
        http,
        pidFile: path.join(folder, `${id}.pid`),
        logFile: path.join(folder, `${id}.log`),
      })),
    }
  } catch (error) {
    if (error?.code === 'CONFIGURATION') throw new LauncherError(error.message)
    throw error
  }
}

function launcherFor(config, nodes) {
  const isDefault = config === path.join(root, 'cluster.yaml')
  const file = /^[\w./-]+$/.test(config) ? config : `'${config}'`
  return [
    'node scripts/cluster.mjs',
    ...(isDefault ? [] : [`--config ${file}`]),
    ...(nodes === undefined ? [] : [`--nodes ${nodes}`]),
  ].join(' ')
}

/** Imports a module of dist. */
export async function importBuilt(name) {
  const file = path.join(root, 'dist', name)
  if (!fs.existsSync(file)) {
    throw new LauncherError(`${path.relative(process.cwd(), file)} is missing: run \`npm run build\` first.`)
  }
  return import(pathToFileURL(file).href)
}

/** Writes the same configuration with `count` nodes on consecutive ports, beginning with the first node's. */
function deriveConfig(original, folder, count, { nodes: known, tls }) {
  const first = known[0]
  if (Math.max(first.port, first.http?.port ?? 0) + count - 1 > 65_535) {
    throw new LauncherError(`${count} nodes from port ${first.port} on do not fit below port 65536.`)
  }
  const base = path.dirname(original)
  const document = parseDocument(fs.readFileSync(original, 'utf8'))
  const nodes = Array.from({ length: count }, (_, index) => {
    const id = known[index]?.id ?? freshId(known, index)
    return {
      id,
      address: `${first.host.includes(':') ? `[${first.host}]` : first.host}:${first.port + index}`,
      ...(first.http && { http: first.http.text.replace(/\d+$/, first.http.port + index) }),
      zone: known[index]?.zone ?? `zone${index + 1}`,
      dataDir: path.join(base, 'data', `${count}-nodes`, id),
    }
  })
  document.set('nodes', new Document(nodes).contents)
  // Its paths start at the folder of the original.
  if (tls !== undefined) document.set('tls', document.createNode(tls))
  const factor = document.getIn(['replication', 'factor'])
  if (typeof factor === 'number' && factor > count) document.setIn(['replication', 'factor'], count)
  fs.mkdirSync(folder, { recursive: true })
  const derived = path.join(folder, `${count}-nodes.yaml`)
  fs.writeFileSync(derived, `# Derived from ${path.basename(original)} for ${count} nodes.\n${document}`)
  return derived
}

function freshId(known, index) {
  for (let number = index + 1; ; number++) {
    const id = `node${number}`
    if (!known.some((node) => node.id === id)) return id
  }
}
