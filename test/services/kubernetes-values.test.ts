/** Tests the manifests that the Helm chart renders from typical user values. These tests need only Helm. */

import { execFileSync, spawnSync } from 'node:child_process'
import { cpSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { afterAll, describe, expect, it } from 'vitest'
import { parse, parseAllDocuments } from 'yaml'
import { type ApiObject, HELM } from '../support/kubernetes/cluster.ts'

const CHART = resolve(import.meta.dirname, '../../deploy/helm')
const CLI = resolve(import.meta.dirname, '../../dist/cli/main.js')

describe.skipIf(!existsSync(HELM))('the Helm chart', () => {
  let home: string | undefined
  const folder = (): string => (home ??= mkdtempSync(join(tmpdir(), 'ringcache-values-')))
  afterAll(() => rmSync(folder(), { recursive: true }))

  function helm(input: string, ...args: string[]): string {
    // Name existing Secrets, so that the chart does not generate keys.
    const values = ['-f', '-', '--set', 'image.repository=image,secrets.tls=tls,secrets.auth=auth']
    const env = { HOME: folder() }
    return execFileSync(HELM, [...args, ...values], { input, env, encoding: 'utf8', stdio: 'pipe' })
  }

  function render(values: string, chart = CHART) {
    const all = parseAllDocuments(helm(values, 'template', 'ringcache', chart)).map((one) => one.toJS())
    const find = (kind: string): ApiObject => all.find((one) => one?.kind === kind)
    const { metadata, spec: pod } = find('StatefulSet').spec.template
    const config = parse(find('ConfigMap').data['cluster.yaml'])
    return { all, find, metadata, pod, node: pod.containers[0], config, job: find('Job').spec.template }
  }

  const warningsOf = (values: string): string[] =>
    helm(values, 'install', 'ringcache', CHART, '--dry-run=client').match(/(?<=Warning: ).*/g) ?? []

  it.each([
    ['{}', '1024mb', '1152Mi', '1152Mi'],
    ['memoryMiB: 512', '512mb', '640Mi', '640Mi'],
    ["memoryMiB: '2048'", '2048mb', '2176Mi', '2176Mi'],
    ['memoryMiB: 1.5Gi', '1536mb', '1664Mi', '1664Mi'],
    ['resources: { limits: { memory: 8Gi } }', '8064mb', '8Gi', '8Gi'],
    ['resources: { limits: { memory: 1G }, requests: { memory: 512Mi } }', '825mb', '512Mi', '1G'],
    ['resources: { requests: { memory: 2Gi } }', '1024mb', '2Gi', '2Gi'],
    ['{ memoryMiB: 512, resources: { limits: { memory: 1073741824 } } }', '512mb', 2 ** 30, 2 ** 30],
  ])(
    'turns %s into a node memory limit of %s, a container request of %s and a container limit of %s',
    (values, limit, requested, most) => {
      const { config, node } = render(values)
      expect(config.memory.limit).toBe(limit)
      expect(node.resources).toEqual({
        requests: { cpu: '500m', memory: requested },
        limits: { memory: most },
      })
    },
  )

  it.each([
    ['cpu: 2', '2'],
    ['resources: { limits: { cpu: 250m } }', '250m'],
    ['{ cpu: 2, resources: { limits: { cpu: 1500m } } }', '1500m'],
    ['{ cpu: 500m, resources: { limits: { cpu: 2 } } }', '500m'],
    ['{ cpu: 2, resources: { requests: { cpu: 100m } } }', '100m'],
  ])('turns %s into a CPU request of %s', (values, cpu) => {
    expect(render(values).node.resources.requests.cpu).toBe(cpu)
  })

  it.each(['20261228', '1.2', 'v1'])('accepts the image tag %s', (tag) => {
    expect(render(`image: { tag: ${tag} }`).node.image).toBe(`image:${tag}`)
  })

  it.each([
    ['{}', true],
    ['{ tag: v1.10.2-patched }', true],
    ['{ tag: 5f3a9c1, version: 1.3 }', true],
    ['{ tag: 1.2.0 }', false],
    ['{ tag: 20261228 }', false],
    ['{ tag: 2.5.0, version: 1.2.0 }', false],
  ])('uses the HTTP startup probe only if the image %s is known to have it', (image, hasRoute) => {
    expect(render(`image: ${image}`).node.startupProbe).toHaveProperty(hasRoute ? 'httpGet' : 'exec')
  })

  it.each([
    ['{ factor: 2 }', true],
    ['{ factor: 1 }', false],
    ['{ nodes: [ringcache-0] }', false],
  ])('lets an earlier image wait for a safe cluster only if the group %s has copies', (group, waits) => {
    const { node } = render(`{ image: { tag: 1.2.0 }, config: { groups: { pages: ${group} } } }`)
    expect(node.startupProbe.exec.command.join().includes('cluster safe')).toBe(waits)
  })

  it('checks a configuration although the Secret of one of its variables does not exist yet', () => {
    const check = (config: string): string => {
      const { all, job } = render(`
        env: [{ name: HOOK, valueFrom: { secretKeyRef: { name: later, key: url } } }]
        config: ${config}`)
      const cwd = mkdtempSync(join(folder(), 'job-'))
      const { data } = all.find((one) => one.kind === 'ConfigMap' && one.metadata.name === 'ringcache-apply')
      for (const [name, text] of Object.entries(data)) writeFileSync(join(cwd, name), String(text))
      writeFileSync(join(cwd, 'ringcache'), `#!/bin/sh\nexec ${process.execPath} ${CLI} "$@"`, {
        mode: 0o755,
      })
      const { env } = job.spec.containers[0]
      expect(env.at(-1).valueFrom.secretKeyRef.optional).toBe(true)
      const variables = Object.fromEntries(env.map(({ name, value }: ApiObject) => [name, value]))
      return spawnSync(process.execPath, ['apply.mjs'], {
        cwd,
        env: { ...variables, PATH: cwd },
      }).stderr.toString()
    }
    expect(check(`{ alerts: { webhook: '\${HOOK}' } }`)).toBe('')
    expect(check(`{ alerts: { webhook: '\${HOOK}', rule: 1 } }`)).toMatch(
      /changed:\nalerts.rule is not an option[^\n]*\n$/,
    )
    expect(check(`{ alerts: { webhook: '\${OTHER}' } }`)).toContain('OTHER is not set')
  })

  it.each([
    ['memoryMiB: lots', 'memoryMiB'],
    ['memoryMiB: 2', 'at least 128'],
    ['replicas: 0', 'from 1 to 100'],
    ['stopTimeoutSeconds: 2m', 'stopTimeoutSeconds'],
    ['storage: null', 'storage cannot be null'],
    ['config: { encryption: { variable: KEYS } }', 'KEYS, which is missing in env'],
    ['ports: null', 'ports cannot be null'],
    ['config: { insecure: true }', 'config.insecure cannot be set'],
  ])('refuses %s', (values, reason) => {
    expect(() => render(values)).toThrow(reason)
  })

  it.each([
    ['{ team: shop, global: { a: 1 } }', /does not read the value team\.$/],
    ['memoryMib: 2048', /memoryMib\. Use memoryMiB/],
    ['storage: { storageClass: fast }', /storage\.storageClass\. Use storage\.className/],
    ['image: { registry: example }', /image\.registry/],
    ['resources: { memory: 2Gi }', /resources\.memory/],
    ['podSecurityContext: { enabled: true }', /podSecurityContext\.enabled/],
    ['securityContext: { fsGroup: 1001 }', /securityContext\.fsGroup\. Use podSecurityContext/],
    ['replicaCount: 1', /replicaCount.*3 nodes/],
    ['{ replicas: 3, replicaCount: 5 }', /replicaCount.*3 nodes/],
    ['{ memoryMiB: 1024, resources: { limits: { memory: 1Gi } } }', /ignores resources.*1152Mi/],
    ['resources: { limits: { cpu: 100m, memory: 128Mi } }', /ignores resources.*384Mi/],
    ['resources: { limits: { memory: 256Mi } }', /ignores resources.*384Mi/],
  ])('warns about the unusable values in %s, and renders the default pods', (values, warning) => {
    expect(render(values).find('StatefulSet')).toEqual(render('{}').find('StatefulSet'))
    expect(warningsOf(values)).toEqual([expect.stringMatching(warning)])
  })

  it('accepts a replicaCount above the default number of nodes', () => {
    const { find, config } = render('replicaCount: 5')
    expect([find('StatefulSet').spec.replicas, config.nodes.length]).toEqual([5, 5])
    expect(warningsOf('replicaCount: 5')).toEqual([])
  })

  it('does not warn about any value that its own values.yaml defines', () => {
    const { properties } = JSON.parse(readFileSync(join(CHART, 'values.schema.json'), 'utf8'))
    const names = Object.keys(parse(readFileSync(join(CHART, 'values.yaml'), 'utf8')))
    expect(Object.keys(properties).sort()).toEqual(names.sort())
    expect(warningsOf('resources: { requests: { cpu: 1 }, limits: { cpu: 1 } }')).toEqual([])
  })

  it('applies custom security contexts, a service account, labels and volumes', () => {
    const { find, metadata, pod, node, job } = render(`
      podSecurityContext: { runAsUser: 1000680000, fsGroup: null }
      securityContext: { readOnlyRootFilesystem: false }
      serviceAccount: { annotations: { role: backups } }
      podLabels: { team: shop, app.kubernetes.io/name: other }
      extraVolumes: [{ name: backups, emptyDir: {} }]
      extraVolumeMounts: [{ name: backups, mountPath: /backups }]`)
    for (const { securityContext, containers } of [pod, job.spec]) {
      expect(securityContext).toMatchObject({ runAsUser: 1_000_680_000, runAsNonRoot: true })
      expect(securityContext).not.toHaveProperty('fsGroup')
      expect(containers[0].securityContext).toMatchObject({
        readOnlyRootFilesystem: false,
        allowPrivilegeEscalation: false,
      })
    }
    expect(find('ServiceAccount').metadata).toMatchObject({
      name: pod.serviceAccountName,
      annotations: { role: 'backups' },
    })
    expect(metadata.labels).toMatchObject({ team: 'shop', ...find('Service').spec.selector })
    expect(job.metadata.labels).not.toMatchObject(find('Service').spec.selector)
    expect([pod.volumes.at(-1).name, node.volumeMounts.at(-1).mountPath]).toEqual(['backups', '/backups'])
  })

  it('lets a service mesh inject a native sidecar into the job, unless jobSidecar is false', () => {
    const values = 'podAnnotations: { linkerd.io/inject: enabled, other.example/inject: enabled }'
    const { labels, annotations } = render(values).job.metadata
    expect(Object.keys(labels)).not.toContain('sidecar.istio.io/inject')
    expect(annotations).toEqual({
      'linkerd.io/inject': 'enabled',
      'sidecar.istio.io/nativeSidecar': 'true',
      'config.alpha.linkerd.io/proxy-enable-native-sidecar': 'true',
    })
    expect(render(`${values}\njobSidecar: false`).job.metadata).toMatchObject({
      labels: { 'sidecar.istio.io/inject': 'false' },
      annotations: { 'linkerd.io/inject': 'disabled' },
    })
  })

  it('grants an existing service account the permission to read zones', () => {
    const { find, pod } = render('{ zones: { enabled: true }, serviceAccount: { name: mine } }')
    expect(find('ServiceAccount')).toBeUndefined()
    expect([pod.serviceAccountName, find('RoleBinding').subjects[0].name]).toEqual(['mine', 'mine'])
  })

  it('renders the same pods when it is upgraded from its first version with --reuse-values', () => {
    const chart = join(folder(), 'chart')
    cpSync(CHART, chart, { recursive: true })
    const values = parse(readFileSync(join(CHART, 'values.yaml'), 'utf8'))
    const added =
      'resources extraVolumes extraVolumeMounts serviceAccount podSecurityContext securityContext priorityClassName podLabels'
    for (const name of added.split(' ')) delete values[name]
    writeFileSync(
      join(chart, 'values.yaml'),
      JSON.stringify({ ...values, replicas: 3, memoryMiB: 1024, cpu: '500m' }),
    )
    expect(render('{}', chart).find('StatefulSet')).toEqual(render('{}').find('StatefulSet'))
  })
})
