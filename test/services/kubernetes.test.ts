/**
 * Installs the Helm chart into a real kube-apiserver. No real pods run. Instead, the tests read the pod specifications
 * from the API server and run their commands as local processes.
 */

import { execFile } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { buildStages, type Stage } from '../support/image/dockerfile.ts'
import { type ApiObject, ApiServer, hasKubernetes } from '../support/kubernetes/api-server.ts'
import { Pod, podNetwork, type Site, secretOf, statusOf } from '../support/kubernetes/pod.ts'
import { PATIENT, PATIENT_COMMAND } from '../support/runner/patience.ts'

const ROOT = resolve(import.meta.dirname, '../..')
const CHART = join(ROOT, 'deploy/helm')
const PORTS = { grpc: 22_450, http: 22_451 }
const SET = 'ringcache'

/**
 * The chart values for these tests. All simulated pods share one machine, so each pod listens on its own IP address.
 */
const VALUES = {
  image: { repository: 'registry.test/ringcache' },
  ports: PORTS,
  // biome-ignore lint/suspicious/noTemplateCurlyInString: this is a variable reference for cluster.yaml
  listenHost: '${POD_IP}',
  env: [{ name: 'POD_IP', valueFrom: { fieldRef: { fieldPath: 'status.podIP' } } }],
  config: { replication: { partitions: 64 } },
}

describe.skipIf(!hasKubernetes)('the Helm chart', () => {
  let api: ApiServer
  let folder: string
  let image: Stage

  beforeAll(async () => {
    folder = mkdtempSync(join(tmpdir(), 'ringcache-chart-'))
    writeFileSync(join(folder, 'values.json'), JSON.stringify(VALUES))
    image = buildStages(ROOT, join(folder, 'image'), ROOT)
    api = new ApiServer(22_452)
    await api.start()
  })
  afterAll(async () => {
    await api.stop()
    rmSync(folder, { recursive: true, force: true })
  })

  /** Creates a namespace that admits only pods which meet the "restricted" Pod Security Standard. */
  async function createNamespace(namespace: string): Promise<Site> {
    const labels = { 'pod-security.kubernetes.io/enforce': 'restricted' }
    await api.call('/api/v1/namespaces', { metadata: { name: namespace, labels } })
    const path = `/api/v1/namespaces/${namespace}`
    // Create the service account and the CA ConfigMap that the controllers of a real cluster would add.
    await api.call(`${path}/serviceaccounts`, { metadata: { name: 'default' } })
    await api.call(`${path}/configmaps`, {
      metadata: { name: 'kube-root-ca.crt' },
      data: { 'ca.crt': api.certificate },
    })
    return { api, image, namespace, set: SET, folder: join(folder, namespace) }
  }

  function upgrade(...settings: string[]): string[] {
    const values = ['-f', join(folder, 'values.json'), ...settings.flatMap((one) => ['--set', one])]
    return ['upgrade', '--install', SET, CHART, ...values]
  }

  function install({ namespace }: Site, ...settings: string[]): Promise<string> {
    return api.helm(...upgrade(...settings), '-n', namespace, '--no-hooks')
  }

  /** Runs a Helm command together with the hook job that Helm waits for. */
  async function withJob(site: Site, args: string[]): Promise<{ isDone: boolean; printed: string }> {
    const [[helm], printed] = await Promise.all([
      Promise.allSettled([api.helm(...args, '-n', site.namespace)]),
      new Pod(site, 99).runJob(`${SET}-apply`),
    ])
    return { isDone: helm.status === 'fulfilled', printed }
  }

  const templateOf = async ({ namespace }: Site): Promise<ApiObject> =>
    (await api.call(`/apis/apps/v1/namespaces/${namespace}/statefulsets/${SET}`)).spec.template

  it('runs a secured cluster that keeps its entries through a rolling update, a scale-up and a scale-down', async () => {
    const site = await createNamespace('life')
    const notes = await install(site)
    const [first, second, third, fourth] = podsOf(site, 4) as [Pod, Pod, Pod, Pod]
    const three = [first, second, third]
    for (const pod of three) await pod.schedule('machine')
    await first.start()
    await expect.poll(() => first.passes('liveness')).toBe(true)
    expect([await first.passes('startup'), await first.passes('readiness')]).toEqual([false, false])
    await run([second, third])
    await first.untilReady()

    const { nodes, env, count } = await fill(site, notes)
    await expect(application(site, nodes, { RINGCACHE_CA: env.RINGCACHE_CA })).rejects.toThrow(
      'UNAUTHENTICATED',
    )
    await expect(application(site, nodes, {})).rejects.toThrow('UNAUTHENTICATED')
    const asApplication = ['env', '-u', 'RINGCACHE_TOKEN_FILE', `RINGCACHE_TOKEN=${env.RINGCACHE_TOKEN}`]
    await expect(first.exec(...asApplication, 'ringcache', 'cluster', 'pause')).rejects.toThrow(
      'needs one of the roles admin',
    )

    // Perform a rolling update with snapshots disabled. The data then survives only if the Kubernetes probes delay the
    // stop of each pod until the cluster can safely lose that pod.
    const before = await templateOf(site)
    await install(site, 'config.snapshots=null')
    const updated = await templateOf(site)
    expect(updated).not.toEqual(before)
    for (const pod of three.toReversed()) {
      expect(await pod.stop()).toBe(0)
      await run([pod])
      expect(await statusAt(pod)).toMatchObject({ nodesUp: 3, partitionsFull: 64 })
    }
    expect(await count()).toBe('200')

    await install(site, 'config.snapshots=null', 'replicas=4')
    expect(await templateOf(site)).toEqual(updated)
    await run([fourth])
    await expect
      .poll(async () => (await statusAt(first)).members[3]?.primaries, { interval: 500 })
      .toBeGreaterThan(0)

    await command(first, `kubectl exec ${first.name} -- ringcache node decommission ${fourth.name} --wait`)
    await install(site, 'config.snapshots=null', 'replicas=3')
    expect(await fourth.stop()).toBe(0)
    await first.exec('ringcache', 'cluster', 'safe', '--wait', ...PATIENT_COMMAND)
    expect(await statusAt(first)).toMatchObject({ nodes: 3, nodesUp: 3 })
    expect(await count()).toBe('200')
  })

  it('applies changes to access rules and regions during `helm upgrade` and `helm rollback`', async () => {
    const site = await createNamespace('edits')
    const notes = await install(site, 'replicas=1')
    const [pod] = podsOf(site, 1) as [Pod]
    await run([pod])
    const { nodes, env, count } = await fill(site, notes)
    const write = (): Promise<string> => application(site, nodes, env, "await cache.set('other', 1)")
    await pod.exec(...'ringcache access allow * --role batch --may read'.split(' '), ...PATIENT_COMMAND)
    expect(await withJob(site, upgrade('replicas=1', 'memoryMiB=2Gi'))).toEqual({ isDone: true, printed: '' })

    const rule = 'config.access[0]'
    const readOnly = ['replicas=1', `${rule}.pattern=*`, `${rule}.roles={app}`, `${rule}.permissions={read}`]
    const before = await templateOf(site)
    expect(await withJob(site, upgrade(...readOnly, 'config.regions.default.coherent=true'))).toEqual({
      isDone: false,
      printed: expect.stringContaining('is fixed at its creation'),
    })
    expect(await templateOf(site)).toEqual(before)
    await write()

    expect(await withJob(site, upgrade(...readOnly, 'config.regions.pages.ttl=1h'))).toMatchObject({
      isDone: true,
    })
    await expect(write()).rejects.toThrow('PERMISSION_DENIED')
    expect(await count()).toBe('200')
    expect((await statusAt(pod)).regions).toContain('pages')
    expect(await pod.exec('ringcache', 'access', 'list', ...PATIENT_COMMAND)).toContain('batch')

    expect(await withJob(site, ['rollback', SET, '2'])).toMatchObject({ isDone: true })
    await write()
  })

  it('recovers after all pods have stopped, and after two of three volumes are lost', async () => {
    const site = await createNamespace('loss')
    const notes = await install(site)
    const pods = podsOf(site, 3)
    const [first, ...others] = pods as [Pod, Pod, Pod]
    await run(pods)
    const { count } = await fill(site, notes)
    expect(await Promise.all(pods.map((pod) => pod.stop()))).toEqual([0, 0, 0])
    await run(pods)

    await Promise.all(others.map((pod) => pod.stop('SIGKILL')))
    // Restart the pods with empty volumes, as Kubernetes would do before an operator notices the loss.
    for (const pod of others) {
      pod.loseVolume()
      await pod.start()
    }
    for (const pod of others) await expect.poll(() => pod.passes('liveness')).toBe(true)
    // The surviving pod fails its readiness probe but passes its liveness probe, so Kubernetes would not restart it.
    await expect.poll(() => first.passes('readiness')).toBe(false)
    expect(await first.passes('liveness')).toBe(true)
    await command(first, `kubectl exec ${first.name} -- ringcache cluster recover --force --accept-loss`)
    for (const pod of pods) await pod.untilReady()
    expect(await count()).toBe('200')
  })

  it.each([
    ['config.groups.pages.factor=2', true],
    ['config.groups.pages.factor=1', false],
    ['config.groups.pages.nodes={ringcache-0}', false],
  ])(
    'makes pods wait for `ringcache cluster safe` only if all data is replicated (%s, waits: %s)',
    async (setting, waits) => {
      const values = ['-f', join(folder, 'values.json'), '--set', setting]
      const rendered = await api.helm('template', SET, CHART, ...values)
      expect(rendered.includes('ringcache cluster safe')).toBe(waits)
    },
  )

  it("gives each node its machine's zone, and creates a ServiceMonitor with working scrape credentials", async () => {
    const site = await createNamespace('zones')
    await api.call('/apis/apiextensions.k8s.io/v1/customresourcedefinitions', SERVICE_MONITORS)
    const monitors = '/apis/monitoring.coreos.com/v1/namespaces/zones/servicemonitors'
    await expect.poll(() => api.call(monitors)).toBeDefined()
    await install(site, 'zones.enabled=true', 'serviceMonitor.enabled=true')
    const pods = podsOf(site, 3)
    const [first] = pods as [Pod]
    const zones = ['north', 'south', '3']
    // Start the first pod before any pod is scheduled to a machine. This pod creates the cluster, so it must wait until
    // the other pods are scheduled and their zones are known.
    const founder = first.start()
    for (const [i, zone] of zones.entries()) {
      await api.call('/api/v1/nodes', {
        metadata: { name: `m${i}`, labels: { 'topology.kubernetes.io/zone': zone } },
      })
      await pods[i]?.schedule(`m${i}`)
    }
    await founder
    await run(pods.slice(1))
    expect((await statusAt(first)).members.map(({ zone }: ApiObject) => zone)).toEqual(zones)

    const [{ port, scheme, tlsConfig, authorization }] = (await api.call(`${monitors}/${SET}`)).spec.endpoints
    const { ports } = (await api.call(`/api/v1/namespaces/zones/services/${SET}`)).spec
    const selected = async ({ name, key }: ApiObject) => (await secretOf(site, name))[key]
    const url = `${scheme}://${first.ip}:${ports.find(({ name }: ApiObject) => name === port).port}/metrics`
    const tls = { ca: await selected(tlsConfig.ca.secret), servername: tlsConfig.serverName }
    const headers = { authorization: `Bearer ${await selected(authorization.credentials)}` }
    expect([await statusOf(url, { ...tls, headers }), await statusOf(url, tls)]).toEqual([200, 401])
  })

  it('runs a single node with Secrets that the user supplies', async () => {
    const site = await createNamespace('own')
    await install(site)
    for (const kind of ['tls', 'auth']) {
      const stringData = await secretOf(site, `${SET}-${kind}`)
      await api.call('/api/v1/namespaces/own/secrets', { metadata: { name: `my-${kind}` }, stringData })
    }
    await install(site, 'replicas=1', 'secrets.tls=my-tls', 'secrets.auth=my-auth')
    await expect(secretOf(site, `${SET}-auth`)).rejects.toThrow('not found')
    const [pod] = podsOf(site, 1) as [Pod]
    await run([pod])
    expect(await statusAt(pod)).toMatchObject({ nodesUp: 1 })
  })

  it.each([
    ['image.repository=', 'set image.repository'],
    ['replicas=0', 'replicas must be from 1 to 100'],
    ['config.insecure=true', 'config.insecure cannot be set'],
    ['ports.grpc=99999', 'must be between 1 and 65535'],
  ])('refuses %s', async (setting, reason) => {
    const site = await createNamespace(setting.replace(/\W.*/, ''))
    await expect(install(site, setting)).rejects.toThrow(reason)
  })
})

/**
 * A stand-in definition of the ServiceMonitor resource that accepts any fields, because the Prometheus Operator's real
 * definition is not available here.
 */
const SERVICE_MONITORS = {
  metadata: { name: 'servicemonitors.monitoring.coreos.com' },
  spec: {
    group: 'monitoring.coreos.com',
    scope: 'Namespaced',
    names: { plural: 'servicemonitors', kind: 'ServiceMonitor' },
    versions: [
      {
        name: 'v1',
        served: true,
        storage: true,
        schema: { openAPIV3Schema: { type: 'object', 'x-kubernetes-preserve-unknown-fields': true } },
      },
    ],
  },
}

function podsOf(site: Site, count: number): Pod[] {
  const pods = Array.from({ length: count }, (_, ordinal) => new Pod(site, ordinal))
  onTestFinished(async () => void (await Promise.all(pods.map((pod) => pod.stop('SIGKILL')))))
  return pods
}

async function run(pods: readonly Pod[]): Promise<void> {
  for (const pod of pods) await pod.start()
  for (const pod of pods) await pod.untilReady()
}

async function statusAt(pod: Pod): Promise<ApiObject> {
  return JSON.parse(await pod.exec('ringcache', 'status', '-o', 'json', ...PATIENT_COMMAND))
}

/** Asserts that the guide contains this `kubectl exec` line, and runs its command in the pod. */
function command(pod: Pod, line: string): Promise<string> {
  expect(readFileSync(join(ROOT, 'docs/guide/kubernetes.md'), 'utf8')).toContain(line)
  return pod.exec(...(line.split(' -- ')[1] ?? '').split(' '), ...PATIENT_COMMAND)
}

/** Writes 200 entries from an application that connects as the chart's installation notes describe. */
async function fill(site: Site, notes: string) {
  const nodes = notes.match(/\S+\.svc\.cluster\.local:\d+/g) ?? []
  const env = {
    RINGCACHE_CA: (await secretOf(site, `${SET}-tls`))['ca.crt'],
    RINGCACHE_TOKEN: (await secretOf(site, `${SET}-auth`))['app-token'],
  }
  await application(site, nodes, env, 'await cache.mset(keys.map((key) => [key, key]))')
  const count = (): Promise<string> =>
    application(site, nodes, env, 'console.log((await cache.mget(keys)).filter(Boolean).length)')
  return { nodes, env, count }
}

/** Runs `code` in a separate process, where `cache` is a connected client and `keys` is an array of 200 keys. */
async function application(site: Site, nodes: readonly string[], env: object, code = ''): Promise<string> {
  const program = `import { connect } from 'ringcache'
    const cache = await connect(${JSON.stringify({ nodes, ...PATIENT })})
    const keys = Array.from({ length: 200 }, (_, i) => 'key:' + i)
    ${code}
    await cache.close()`
  const options = { cwd: ROOT, env: { ...env, ...podNetwork(site) } }
  const { stdout } = await promisify(execFile)(
    process.execPath,
    ['--input-type=module', '-e', program],
    options,
  )
  return stdout.trim()
}
