/**
 * Follows docs/guide/kubernetes.md in a real Kubernetes, with the image of the Dockerfile, while an application makes
 * calls. The commands come from the guide. The tests of one `describe` build on each other.
 */

import { execSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import { PREVIOUS_RELEASE } from '../harness/earlier-release.ts'
import { THIS_BUILD } from '../harness/processes.ts'
import { hasPodman } from '../support/image/podman.ts'
import { Application, restrictedPod } from '../support/kubernetes/application.ts'
import { type ApiObject, hasKubernetes, Kubernetes } from '../support/kubernetes/cluster.ts'
import { imageOf, REPOSITORY } from '../support/kubernetes/images.ts'

const GUIDE = readFileSync(join(THIS_BUILD, 'docs/guide/kubernetes.md'), 'utf8')
const BLOCKS = [...GUIDE.matchAll(/```\w+\n([^`]+)```/g)].map(([, block = '']) => block)
const { version: VERSION } = JSON.parse(readFileSync(join(THIS_BUILD, 'package.json'), 'utf8'))
const IMAGE = `${REPOSITORY}:${VERSION}`
const UPGRADE = 'helm upgrade ringcache deploy/helm --reuse-values'
const NODES = '--selector app.kubernetes.io/name=ringcache'
const SLOWLY = { interval: 2000 }

const blockWith = (text: string): string => BLOCKS.find((block) => block.includes(text)) ?? expect.fail(text)
const APPLICATION = parse(blockWith('RINGCACHE_TOKEN'))

describe.skipIf(!hasKubernetes || !hasPodman)('the Helm chart in Kubernetes', () => {
  let kubernetes: Kubernetes
  let application: Application
  const untried = new Set(BLOCKS.flatMap((block) => block.match(/^(helm|kubectl) .*/gm) ?? []))

  const run = (line: string): Promise<string> => kubernetes.run(line)
  const ringcache = (words: string): Promise<string> =>
    run(`kubectl exec ringcache-0 --container ringcache -- ringcache ${words} --timeout 30s`)
  const status = async (): Promise<ApiObject> => JSON.parse(await ringcache('status --output json'))
  const podIds = async (): Promise<string[]> =>
    (await kubernetes.get(`pods ${NODES}`)).items.map(({ metadata }: ApiObject) => metadata.uid)
  const jobLog = (): Promise<string> => run('kubectl logs job/ringcache-apply')

  /** Runs the commands in the guide's block that contains `text`, and returns their output. */
  async function follow(text: string): Promise<string> {
    let output = ''
    for (const line of blockWith(text).match(/^(helm|kubectl) .*/gm) ?? []) {
      output += `${await run(line)}\n`
      untried.delete(line)
    }
    return output
  }

  async function untilReady(replicas = 3): Promise<void> {
    const areReady = async (): Promise<boolean[]> =>
      (await kubernetes.get(`pods ${NODES}`)).items.map(
        ({ metadata, status }: ApiObject) =>
          !metadata.deletionTimestamp && status.containerStatuses?.[0].ready,
      )
    await expect.poll(areReady, SLOWLY).toEqual(Array(replicas).fill(true))
  }

  beforeAll(async () => {
    kubernetes = new Kubernetes()
    const released = join(kubernetes.folder, 'released')
    mkdirSync(released)
    execSync(`git archive ${PREVIOUS_RELEASE} | tar -x -C ${released}`, { cwd: THIS_BUILD })
    await kubernetes.start([await imageOf(THIS_BUILD), await imageOf(released)])
  }, 1_800_000)
  afterAll(() => kubernetes.stop())
  afterEach(async ({ task }) => {
    if (task.result?.state !== 'fail') return
    const state = await run(
      `kubectl get pods --output wide; kubectl logs ${NODES} --prefix --tail 15 || true`,
    )
    process.stderr.write(`${task.result.errors?.[0]?.message}\n${state}\n`)
  })

  describe('a new release', () => {
    beforeAll(() => kubernetes.enter('default'))

    it('is not installed if a value is wrong', async () => {
      const values = `image.repository=${REPOSITORY},config.snapshots.intervall=1m`
      await expect(run(`helm install ringcache deploy/helm --set ${values}`)).rejects.toThrow()
      expect(await jobLog()).toContain('snapshots.intervall is not an option. Did you mean interval?')
      expect((await kubernetes.get('statefulsets,secrets --selector owner!=helm')).items).toEqual([])
      await run('helm uninstall ringcache')
    })

    it('serves applications with a token at the name of its Service', async () => {
      const notes = await follow('helm test')
      expect(notes).toContain('\n  ringcache.default.svc.cluster.local:7401\n')
      application = await Application.start(kubernetes, IMAGE, notes, APPLICATION)
      expect(await status()).toMatchObject({ nodesUp: 3, partitionsFull: 64 })
      await expect(run('kubectl exec app -- ringcache region create other')).rejects.toThrow('roles admin')
      await expect(run('kubectl exec app -- env RINGCACHE_TOKEN= ringcache key get fixed:1')).rejects.toThrow(
        'token',
      )
    })

    it('serves Redis clients through the sidecar', async () => {
      const spec = parse(blockWith('initContainers'))
      Object.assign(spec.containers[0], { image: IMAGE, command: ['sleep', '600'] })
      await follow('region create redis-0')
      await kubernetes.create(restrictedPod('redis', spec))
      await run('kubectl wait pod/redis --for=condition=Ready --timeout=5m')
      writeFileSync(
        join(kubernetes.folder, 'redis.sh'),
        `exec 3<>/dev/tcp/127.0.0.1/6379; printf 'AUTH %s\\r\\nSET a hello\\r\\nGET a\\r\\n' $TOKEN >&3; head -n 4 <&3`,
      )
      expect(await run('kubectl exec --stdin redis --container app -- bash <redis.sh')).toContain('hello')
      await run('kubectl delete pod redis')
    })

    it('serves commands and the dashboard through the forwarded ports of one pod', async () => {
      const secret = (name: string, key: string): string =>
        `"$(kubectl get secret ringcache-${name} --output jsonpath='{.data.${key}}' | base64 -d)"`
      const output =
        await run(`kubectl port-forward ringcache-0 7401 7501 >forward.log 2>&1 & trap "kill $!" EXIT
        until grep -q 7501 forward.log; do sleep 0.2; done
        export RINGCACHE_CA=${secret('tls', 'ca\\.crt')} RINGCACHE_TOKEN=${secret('auth', 'admin-token')}
        curl -sS --cacert <(echo "$RINGCACHE_CA") https://localhost:7501/
        for i in 1 2 3 4 5 6; do
          ${process.execPath} ${THIS_BUILD}/dist/cli/main.js key get fixed:$i --address localhost:7401 --timeout 30s
        done`)
      expect(output).toContain('<title>')
      expect(output.match(/fixed:\d/g)).toHaveLength(6)
    })

    it('changes nothing in an upgrade with a wrong value', async () => {
      const before = await kubernetes.get('configmap ringcache')
      await expect(run(`${UPGRADE} --set config.limits.stream=5`)).rejects.toThrow(
        'limits.stream is not an option',
      )
      await expect(run(`${UPGRADE} --set config.regions.default.coherent=true`)).rejects.toThrow('is fixed')
      await expect(run(`${UPGRADE} --set config.name=other`)).rejects.toThrow('cannot be changed')
      await expect(run(`${UPGRADE} --set replicas=2`)).rejects.toThrow('keeps 3 copies')
      expect(await kubernetes.get('configmap ringcache')).toEqual(before)
    })

    it('replaces all pods in a rolling restart that nobody notices', async () => {
      const before = await podIds()
      await application.unnoticed(() => follow('rollout restart'))
      expect((await podIds()).filter((id) => before.includes(id))).toEqual([])
    })

    it('lets Kubernetes evict only one pod at a time', () =>
      application.unnoticed(async () => {
        const evict = (name: string): Promise<string> =>
          run(`echo '{ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": "${name}" } }' |
            kubectl create --raw /api/v1/namespaces/default/pods/${name}/eviction --filename -`)
        await untilReady()
        await evict('ringcache-1')
        await expect(evict('ringcache-2')).rejects.toThrow('disruption budget')
        await untilReady()
      }))

    it('applies edits of regions and rules, and keeps changes by commands', () =>
      application.unnoticed(async () => {
        await ringcache("access allow '*' --role batch --may read")
        await follow('config.regions.sessions')
        expect((await status()).regions).toContain('sessions')
        expect(await ringcache('access list')).toContain('batch')
      }))

    it('grows without a restart, and shrinks by an upgrade, by a rollback, and after a decommission', () =>
      application.unnoticed(async () => {
        const before = await podIds()
        await follow('replicas=4')
        await follow('replicas=3')
        expect(await status()).toMatchObject({ nodes: 3, nodesUp: 3 })
        await run(`${UPGRADE} --set replicas=5 --wait`)
        await ringcache('node decommission ringcache-4 --wait')
        await run('helm rollback ringcache --wait')
        expect(await jobLog()).toMatch(/^(?!.*ringcache-4).*ringcache-3 has left the cluster/s)
        await run('kubectl delete pvc data-ringcache-3 data-ringcache-4')
        expect(await status()).toMatchObject({ nodes: 3, nodesUp: 3, partitionsFull: 64 })
        expect(await podIds()).toEqual(before)
      }))

    it('says how to get out of a refused rollback', async () => {
      await expect(run(`${UPGRADE} --set config.snapshots.intervall=1m`)).rejects.toThrow()
      await run(`${UPGRADE} --wait`)
      const { revision } = JSON.parse(await run('helm history ringcache --output json')).at(-1)
      await expect(run('helm rollback ringcache')).rejects.toThrow()
      expect(await jobLog()).toContain('pending-rollback')
      await run(`helm rollback ringcache ${revision} --wait && ${UPGRADE} --wait`)
    })

    it('applies a revocation that an upgrade has skipped, and undoes it in a rollback', async () => {
      const write = (): Promise<string> => run('kubectl exec app -- ringcache key set probe 1 --timeout 30s')
      await application.problemsDuring(async () => {
        const { revision } = JSON.parse(await run('helm history ringcache --output json')).at(-1)
        const rules = JSON.stringify([{ pattern: '*', permissions: ['read'], roles: ['app'] }])
        await run(`${UPGRADE} --set-json 'config.access=${rules}' --no-hooks --wait`)
        await write()
        await run(`${UPGRADE} --wait`)
        await expect(write()).rejects.toThrow('write')
        await run(`helm rollback ringcache ${revision} --no-hooks --wait && ${UPGRADE} --wait`)
        await write()
      })
      expect(await ringcache('access list')).toContain('batch')
    })

    it('keeps the rules in an upgrade whose job lacks the ConfigMap of a role', async () => {
      const env = [{ name: 'ROLE', valueFrom: { configMapKeyRef: { name: 'roles', key: 'app' } } }]
      const access = [{ pattern: '*', permissions: ['read', 'write', 'delete'], roles: [`\${ROLE}`] }]
      writeFileSync(join(kubernetes.folder, 'roles.json'), JSON.stringify({ env, config: { access } }))
      const { revision } = JSON.parse(await run('helm history ringcache --output json')).at(-1)
      await application.unnoticed(async () => {
        await run(`kubectl create configmap roles --from-literal app=app && ${UPGRADE} -f roles.json --wait`)
        await run(`kubectl delete configmap roles && ${UPGRADE} --wait`)
        expect(await jobLog()).toContain('ROLE is not set yet')
        await run('kubectl exec app -- ringcache key set probe 1 --timeout 30s')
        await run(`kubectl create configmap roles --from-literal app=app`)
        await run(`helm rollback ringcache ${revision} --wait`)
      })
    })

    it('gets larger volumes', () =>
      application.unnoticed(async () => {
        await follow('--cascade=orphan')
        await follow('cluster safe --wait')
        await untilReady()
        expect((await kubernetes.get('pvc data-ringcache-1')).spec.resources.requests.storage).toBe('8Gi')
      }))

    it('writes a backup into a shared volume', async () => {
      const { spec } = await kubernetes.get('pv volume1')
      const shared = { storageClassName: 'shared', accessModes: ['ReadWriteMany'] }
      const path = join(kubernetes.folder, 'backups')
      const named = { apiVersion: 'v1', metadata: { name: 'backups' } }
      mkdirSync(path)
      const { capacity, nodeAffinity } = spec
      await kubernetes.create({
        ...named,
        kind: 'PersistentVolume',
        spec: { ...shared, capacity, nodeAffinity, local: { path } },
      })
      await kubernetes.create({
        ...named,
        kind: 'PersistentVolumeClaim',
        spec: { ...shared, resources: { requests: capacity } },
      })
      writeFileSync(join(kubernetes.folder, 'backups.yaml'), blockWith('extraVolumes'))
      await application.unnoticed(() => follow('backup create'))
    })

    it('survives the loss of two volumes, and meanwhile refuses only the changes that need the cluster', async () => {
      await application.problemsDuring(async () => {
        // Otherwise the forced recovery would remove the entries of the application.
        await ringcache('region alter default --keep-after-loss')
        // The next test needs these values. Later, Helm would print those of the refused upgrade.
        await run('helm get values ringcache --output yaml >values.yaml')
        // A crash leaves the pods no time to hand anything over.
        // kubectl must not wait, because it can miss the deletion of an object that returns under the same name.
        await run(
          'kubectl delete pvc/data-ringcache-{1,2} pod/ringcache-{1,2} --grace-period=0 --force --wait=false',
        )
        await expect.poll(() => ringcache('health').catch(String), SLOWLY).toContain('not serving')
        await expect(run(`${UPGRADE} --set replicas=1`)).rejects.toThrow('error: ')
        await follow('cluster recover')
        await untilReady()
      })
    })

    it('is installed again with its entries and Secrets, and reports no loss', async () => {
      await application.problemsDuring(async () => {
        await run('helm uninstall ringcache --wait')
        await untilReady(0)
        await run('helm install ringcache deploy/helm --values values.yaml --wait')
      })
      const events = await ringcache('events tail --kind cluster')
      expect(events).toContain('cluster.resumed')
      expect(events).not.toContain('cluster.reset')
    })

    it('is removed completely', async () => {
      await follow('helm uninstall')
      const { items } = await kubernetes.get('all,pvc,secrets,configmaps')
      expect(items.filter(({ metadata }: ApiObject) => metadata.name.includes('ringcache'))).toEqual([])
      await run('kubectl delete pod app')
    })

    it('has run every command of the guide', () => expect([...untried]).toEqual([]))
  })

  describe('a release of version 1.5', () => {
    beforeAll(() => kubernetes.enter('released'))
    afterAll(() => run('kubectl delete namespace released --wait=false'))

    it('keeps its entries, Secrets and addresses under the new chart, and then with the new image', async () => {
      const values = `image.repository=${REPOSITORY},image.tag=1.5.0,config.replication.partitions=64`
      const notes = await run(`helm install ringcache released/deploy/helm --set ${values} --wait`)
      application = await Application.start(kubernetes, IMAGE, notes, APPLICATION)
      await application.problemsDuring(async () => {
        expect(await run(`${UPGRADE} --wait --timeout 10m`)).toContain('ringcache-2.ringcache.released')
        await run('helm test ringcache')
        await run(`${UPGRADE} --set image.tag=${VERSION} --wait --timeout 10m`)
      })
    })
  })

  describe('a release with further values', () => {
    beforeAll(() => kubernetes.enter('values'))

    it("uses the user's Secrets and the zones of its machines, and gives Prometheus working credentials", async () => {
      await kubernetes.create(SERVICE_MONITORS)
      await run(`kubectl wait crd/${SERVICE_MONITORS.metadata.name} --for=condition=Established
        helm template ringcache deploy/helm --set image.repository=none --show-only templates/secrets.yaml |
          sed -E 's/name: ringcache-(tls|auth)/name: my-\\1/' | kubectl create --filename -`)
      const values = 'secrets.tls=my-tls,secrets.auth=my-auth,zones.enabled=true,serviceMonitor.enabled=true'
      const notes = await run(
        `helm install ringcache deploy/helm --set image.repository=${REPOSITORY},config.replication.partitions=64,${values} --wait`,
      )
      expect(notes).toContain('\n  ringcache.values.svc.cluster.local:7401\n')
      expect((await status()).members.map(({ zone }: ApiObject) => zone).sort()).toEqual([
        'zone1',
        'zone2',
        'zone3',
      ])

      const [{ scheme, tlsConfig, authorization }] = (await kubernetes.get('servicemonitor ringcache')).spec
        .endpoints
      const secret = async ({ name, key }: ApiObject): Promise<string> =>
        atob((await kubernetes.get(`secret ${name}`)).data[key])
      writeFileSync(join(kubernetes.folder, 'ca.crt'), await secret(tlsConfig.ca.secret))
      const target = `${tlsConfig.serverName}:7501`
      const { podIP } = (await kubernetes.get('pod ringcache-0')).status
      const scrape = `curl -sS --fail --cacert ca.crt --resolve ${target}:${podIP} --header Host:${podIP} ${scheme}://${target}/metrics`
      expect(await run(`${scrape} --oauth2-bearer ${await secret(authorization.credentials)}`)).toContain(
        'ringcache_',
      )
      await expect(run(scrape)).rejects.toThrow('401')
    })

    it('can be repaired while no node runs, although the repair also edits a region', async () => {
      await run(`${UPGRADE} --set config.regions.pages.ttl=1h --set env[0].name=NODE_OPTIONS,env[0].value=--broken
        kubectl delete pods ${NODES}`)
      await expect(run(`${UPGRADE} --set config.regions.pages.ttl=2h`)).rejects.toThrow('error: ')
      await run('helm rollback ringcache 1')
      expect(await jobLog()).toContain('warning: the edits of rules and regions were not applied')
      await run(`kubectl delete pods ${NODES}`)
      await untilReady()
    })
  })
})

/** A stand-in for the Prometheus Operator's definition of this resource. It accepts any fields. */
const SERVICE_MONITORS = {
  apiVersion: 'apiextensions.k8s.io/v1',
  kind: 'CustomResourceDefinition',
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
