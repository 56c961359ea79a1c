/**
 * The init container of a node. `node zones.mjs FROM TO` copies cluster.yaml, and replaces each ZONE_OF(pod) with the
 * zone of that pod's machine.
 *
 * A node normally needs only its own zone, but the first node needs all zones when it creates the cluster. The first
 * node therefore waits for the other pods to be scheduled, unless it already has data.
 */

import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'

const [from, to] = process.argv.slice(2)
const { POD_NAME, POD_NAMESPACE, ZONE_LABEL, DATA_DIR, TOKEN_FILE } = process.env
const { KUBERNETES_SERVICE_HOST: host, KUBERNETES_SERVICE_PORT: port } = process.env
const API = `https://${host.includes(':') ? `[${host}]` : host}:${port}/api/v1`
const mayFound = POD_NAME.endsWith('-0') && !existsSync(DATA_DIR)

/** Fetches an object from the Kubernetes API. Returns undefined if the object does not exist. */
async function get(path) {
  const headers = { authorization: `Bearer ${readFileSync(TOKEN_FILE, 'utf8').trim()}` }
  const response = await fetch(`${API}/${path}`, { headers, signal: AbortSignal.timeout(10_000) })
  if (response.ok) return response.json()
  if (response.status !== 404) throw new Error(`GET ${path}: ${response.status} ${await response.text()}`)
}

async function zoneOf(pod) {
  for (; ; await sleep(2000)) {
    const machine = (await get(`namespaces/${POD_NAMESPACE}/pods/${pod}`))?.spec.nodeName
    const zone = machine && (await get(`nodes/${machine}`))?.metadata.labels?.[ZONE_LABEL]
    if (zone) return zone
    if (pod !== POD_NAME && !mayFound) return 'default'
    console.log(`waiting until ${pod} is on a machine with the label ${ZONE_LABEL}`)
  }
}

let text = readFileSync(from, 'utf8')
for (const [mark, pod] of text.matchAll(/ZONE_OF\((.+)\)/g))
  text = text.replace(mark, `'${await zoneOf(pod)}'`)
writeFileSync(to, text)
