/**
 * The job that runs before an installation, an upgrade or a rollback. If it fails, Helm touches no pod.
 *
 * 1. It checks the new cluster.yaml, for which it needs neither Secrets nor a cluster.
 * 2. It applies the edits of rules and regions. The cluster stores these, so a restart alone would not update them.
 * 3. It decommissions the nodes whose pods are about to be removed.
 *
 * The job finds the changes by comparing with the installed ConfigMap, and with the rules that the cluster has recorded
 * as applied. So it makes up for an earlier job that was cut off, or that Helm gave up on. It uses only
 * commands, because it also has to work with the image of the previous release.
 */

import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'

const INSTALLED = '../installed/cluster.yaml'
const EXIT_USAGE = 1
const ROLLBACK_HINT =
  'If `helm status` says pending-rollback after this job, run `helm rollback` with the revision that `helm history` shows as deployed.'
const PLACEHOLDERS = {
  NODE_SECRET: '0123456789abcdef'.repeat(4),
  ADMIN_HASH: `sha256:${'a'.repeat(64)}`,
  APP_HASH: `sha256:${'b'.repeat(64)}`,
  MONITOR_HASH: `sha256:${'c'.repeat(64)}`,
}

const read = (file) => (existsSync(file) ? readFileSync(file, 'utf8') : undefined)
const { name: release, replicas, variables } = JSON.parse(read('release.json'))
const wanted = read('cluster.yaml')
const installed = read(INSTALLED)
const installedAddresses = installed?.match(/(?<=^ {2}address: ).*/gm).join()
/** The variables of the value `env` whose Secret or ConfigMap does not exist yet. */
const unknownVariables = variables.filter((name) => !(name in process.env))

function fail(message) {
  console.error(`error: ${message.trim()}`)
  if (installed !== undefined) console.error(ROLLBACK_HINT)
  process.exit(1)
}

/** Runs a command. Its output is returned, unless `stdio` is `inherit`. */
function ringcache(words, stdio = 'pipe') {
  const unknown = Object.fromEntries(unknownVariables.map((name) => [name, 'unknown']))
  const env = { ...unknown, ...process.env, ...PLACEHOLDERS }
  const { status, stdout, stderr, error } = spawnSync('ringcache', words, {
    env,
    stdio,
    encoding: 'utf8',
    maxBuffer: 2 ** 28,
  })
  if (error !== undefined) fail(`the command ringcache cannot be run in this image: ${error.message}`)
  return { status, stdout, stderr }
}

function checkConfiguration() {
  // A comparison of the file with itself reads all of it, but does not contact the cluster.
  const { status, stderr } = ringcache(['cluster', 'apply', '--since', 'cluster.yaml'])
  if (status === 0) return
  const lines = wanted.split('\n')
  const mistakes = stderr
    .trim()
    .split('\n')
    .filter((message) => {
      const line = lines[Number(/cluster\.yaml:(\d+)/.exec(message)?.[1]) - 1] ?? message
      return !unknownVariables.some((name) => line.includes(`\${${name}`))
    })
    .map((message) => message.replace(/^cluster\.yaml:\d+:\d+: /, ''))
  if (mistakes.length > 0)
    fail(`the value \`config\` is wrong, so nothing was changed:\n${mistakes.join('\n')}`)
}

/** Nodes refuse a peer whose cluster has another name. A return to the cluster's real name is allowed. */
function checkName() {
  const nameIn = (text) => /^name: ["']?(.*?)["']?$/m.exec(text)?.[1]
  if (nameIn(installed) === nameIn(wanted) || nameIn(wanted).includes('$')) return
  const { stdout } = ringcache(['status', '--output', 'json', '--address', installedAddresses])
  const { clusterName = nameIn(wanted) } = JSON.parse(stdout || '{}')
  if (clusterName !== nameIn(wanted))
    fail(`config.name cannot be changed: the cluster is named ${clusterName}`)
}

function isClusterServing() {
  const { stdout } = ringcache(['health', '--output', 'json', '--address', installedAddresses])
  return JSON.parse(stdout || '[]').every(({ health }) => health === 'serving')
}

/** Returns the members whose pods the release removes, with the highest number first. */
function leavingNodes() {
  const { status, stdout, stderr } = ringcache(['node', 'list', '--output', 'json', '--timeout', '30s'])
  if (status !== 0) fail(`replicas can be lowered only while the cluster works: ${stderr}`)
  const numberOf = ({ nodeId }) =>
    nodeId.startsWith(`${release}-`) ? Number(nodeId.slice(release.length + 1)) : -1
  return JSON.parse(stdout)
    .filter((node) => numberOf(node) >= replicas)
    .sort((a, b) => numberOf(b) - numberOf(a))
}

/** Fails before the first node leaves if a later one could not. */
function checkRemovals(nodes) {
  const ids = nodes.map(({ nodeId }) => nodeId)
  for (const { nodeId, state } of nodes)
    if (state === 'failed')
      fail(`${nodeId} is down. Start it, or give up its copies with \`ringcache node remove ${nodeId}\``)
  if (ids.length === 0) return
  const { status, stdout, stderr } = ringcache(['group', 'list', '--output', 'json', '--timeout', '30s'])
  if (status !== 0) fail(stderr)
  for (const { name, factor, nodes: own } of JSON.parse(stdout)) {
    const left = own.length === 0 ? replicas : own.filter((id) => !ids.includes(id)).length
    if (left < factor)
      fail(
        `the group ${name} keeps ${factor} copies, but would be left with ${left} of its nodes: change it first, with \`ringcache group alter\``,
      )
  }
}

/** Entries move before any pod restarts, so they have to fit into the memory that the nodes have now. */
function checkRoom(nodes) {
  if (nodes.length === 0) return
  const { families = [] } = JSON.parse(
    ringcache(['metrics', 'show', '--output', 'json', '--timeout', '30s']).stdout || '{}',
  )
  const samples = families.find(({ name }) => name === 'ringcache_entry_memory_bytes')?.samples ?? []
  const sumOf = (isWanted) =>
    samples.reduce((sum, { labels, value }) => sum + (isWanted(labels) ? value : 0), 0)
  const heldBytes = sumOf(({ kind }) => kind === 'held')
  const roomBytes = sumOf(({ kind, node }) => kind === 'room' && nodes.every(({ nodeId }) => nodeId !== node))
  // There are no samples if the command has failed.
  if (samples.length > 0 && heldBytes <= roomBytes) return
  const cause = `the entries ${samples.length > 0 ? 'do' : 'may'} not fit into the memory that ${replicas} nodes have now`
  const memoryMiB = (text) => Number(/^memory:\n(?: .*\n)*? {2}limit: (\d+)mb/m.exec(text)?.[1])
  if (memoryMiB(wanted) > memoryMiB(installed))
    fail(`${cause}, so nothing was changed. First raise the memory, and lower replicas in a second upgrade`)
  console.log(`warning: ${cause}, and those that do not will be evicted`)
}

/** An earlier job may have decommissioned a node whose pod is still there. */
function reportLeftPods() {
  const { status, stdout } = ringcache(['node', 'list', '--output', 'json'])
  if (status !== 0) return
  const members = JSON.parse(stdout).map(({ nodeId }) => nodeId)
  for (const id of Array.from({ length: replicas }, (_, i) => `${release}-${i}`))
    if (installed.includes(`id: ${id}\n`) && !members.includes(id))
      console.log(
        `warning: ${id} is no member of the cluster. If it was decommissioned, it stays unready until you run \`kubectl delete pod ${id}\``,
      )
}

function applyEdits() {
  const stored = (text) => text.match(/^(access|groups|regions|replication):.*\n([ -].*\n)*/gm)?.join('')
  const words = ['cluster', 'apply', '--since', INSTALLED, '--timeout', '20s']
  const rules = /^access:.*\n([ -].*\n)*/m.exec(wanted)?.[0] ?? ''
  const unknown = unknownVariables.find((name) => rules.includes(`\${${name}`))
  // The placeholder of an unknown variable would differ from the recorded value, and so count as an edit.
  let result =
    unknown === undefined ? ringcache([...words, '--recorded']) : { stderr: `${unknown} is not set yet` }
  if (result.status !== 0) {
    // Only the edits of this release can stop it. The plain command succeeds without the cluster if there are none.
    console.log(
      `warning: the rules were not compared with those that the cluster has applied: ${result.stderr.trim()}`,
    )
  }
  if (result.status !== 0 && stored(installed) === stored(wanted)) return
  if (result.status !== 0) result = ringcache(words)
  const { status, stdout, stderr } = result
  if (status === 0) return console.log(`${stdout}${stderr}`.trim())
  const isEarlierBroken = stderr.includes('the earlier configuration')
  // A release that changes more than these edits may be the repair of a broken cluster, so it must not depend on that.
  const mayRepair = read('../installed/other-values') !== read('other-values')
  const isEditRefused = status === EXIT_USAGE && existsSync(process.env.RINGCACHE_TOKEN_FILE)
  if (!isEarlierBroken && (isEditRefused || !mayRepair || isClusterServing())) fail(stderr)
  console.log(
    `warning: the edits of rules and regions were not applied: ${stderr.trim()}\nOnce the cluster works, run \`ringcache cluster apply\` in one of its pods.`,
  )
}

function decommission() {
  // The job cannot print this any more if its deadline ends it.
  console.log(ROLLBACK_HINT)
  // The list is read again each time, because a pod that was still starting may have joined meanwhile.
  for (let [node] = leavingNodes(); node !== undefined; [node] = leavingNodes()) {
    const words = ['node', 'decommission', node.nodeId, '--wait', '--timeout', '30s']
    if (ringcache(words, 'inherit').status !== 0)
      fail(
        `${node.nodeId} has not left, so no pod was stopped. Remove the cause and try again. To keep the nodes instead, run \`ringcache node decommission ${node.nodeId} --undo\`, and delete the pods with higher numbers, which then join again`,
      )
  }
}

checkConfiguration()
if (unknownVariables.length > 0)
  console.log(
    `warning: the check is incomplete, because the sources of ${unknownVariables.join(', ')} do not exist yet`,
  )
if (installed !== undefined) {
  checkName()
  const isShrinking = installed.includes(`id: ${release}-${replicas}\n`)
  const leaving = isShrinking ? leavingNodes() : []
  checkRemovals(leaving)
  checkRoom(leaving)
  applyEdits()
  reportLeftPods()
  if (isShrinking) decommission()
}
