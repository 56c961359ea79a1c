/**
 * Runs a pod of a StatefulSet as local processes. The commands, variables, volumes and probes come from the API server,
 * and the program comes from the image. A folder represents the pod's file system, and a loopback address represents
 * its network.
 */

import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { get } from 'node:https'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { inImage, type Stage } from '../image/dockerfile.ts'
import { until } from '../runner/patience.ts'
import type { ApiObject, ApiServer } from './api-server.ts'

export interface Site {
  readonly api: ApiServer
  readonly image: Stage
  readonly namespace: string
  readonly set: string
  readonly folder: string
}

const NAMES = new URL('./pod-names.mjs', import.meta.url).href

/** Returns the environment variables that let a process resolve the names of the pods. */
export function podNetwork({ set, namespace }: Site): Record<string, string> {
  return { NODE_OPTIONS: `--import=${NAMES}`, POD_DOMAIN: `${set}.${namespace}.svc.cluster.local` }
}

export async function secretOf({ api, namespace }: Site, name: string): Promise<Record<string, string>> {
  const { data } = await api.call(`/api/v1/namespaces/${namespace}/secrets/${name}`)
  return Object.fromEntries(Object.entries<string>(data).map(([key, value]) => [key, atob(value)]))
}

export class Pod {
  readonly name: string
  readonly ip: string
  readonly #site: Site
  readonly #path: string
  #container: ApiObject
  #options: { cwd: string; env: Record<string, string> } = { cwd: '', env: {} }
  #child: ChildProcess | undefined

  constructor(site: Site, ordinal: number) {
    this.#site = site
    this.#path = `/api/v1/namespaces/${site.namespace}`
    this.name = `${site.set}-${ordinal}`
    this.ip = `127.0.32.${ordinal + 1}`
  }

  /** Creates the Pod object, which has to pass the admission control of its namespace. */
  async schedule(nodeName: string): Promise<void> {
    const { metadata, spec } = await this.#template()
    const data = { name: 'data', persistentVolumeClaim: { claimName: `data-${this.name}` } }
    await this.#site.api.call(`${this.#path}/pods`, {
      metadata: { ...metadata, name: this.name },
      spec: { ...spec, nodeName, volumes: [...spec.volumes, data] },
    })
  }

  /** Runs the init containers to their end, and starts the node. */
  async start(): Promise<void> {
    const { spec } = await this.#template()
    for (const container of spec.initContainers ?? []) {
      await this.#enter(spec, container)
      await this.exec(...container.command)
    }
    await this.#enter(spec, spec.containers[0])
    const { image } = this.#site
    const [program = '', ...args] = [
      ...image.entrypoint.map((word) => inImage(image, word)),
      ...this.#container.args.map((word: string) => this.#expanded(word)),
    ]
    this.#child = spawn(program, args, { ...this.#options, stdio: ['ignore', 'ignore', 'inherit'] })
  }

  /**
   * Waits for a Job, runs its container, and reports the outcome as the Job controller would.
   * @returns the output of the container
   */
  async runJob(name: string): Promise<string> {
    const { api, namespace } = this.#site
    const path = `/apis/batch/v1/namespaces/${namespace}/jobs/${name}`
    let job: ApiObject
    await until(async () => {
      job = await api.call(path).catch(() => undefined)
      return job !== undefined && job.status.startTime === undefined
    }, 100)
    const { spec } = job.spec.template
    await api.call(`${this.#path}/pods?dryRun=All`, { metadata: { name }, spec })
    await this.#enter(spec, spec.containers[0])
    const time = new Date().toISOString()
    const end = (types: string[], more: object): Promise<unknown> => {
      const conditions = types.map((type) => ({ type, status: 'True' }))
      return api.call(`${path}/status`, { ...job, status: { startTime: time, conditions, ...more } }, 'PUT')
    }
    try {
      const printed = await this.exec(...spec.containers[0].command)
      await end(['SuccessCriteriaMet', 'Complete'], { succeeded: 1, completionTime: time })
      return printed
    } catch (error) {
      await end(['FailureTarget', 'Failed'], { failed: 1 })
      return String(error)
    }
  }

  /** @returns the exit code */
  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<number | null> {
    if (this.#child?.kill(signal)) await once(this.#child, 'exit')
    return this.#child?.exitCode ?? null
  }

  loseVolume(): void {
    rmSync(this.#mounted('/var/lib/ringcache'), { recursive: true })
  }

  /** Runs a command in the pod, like `kubectl exec`. Rejects unless the exit code is 0. */
  async exec(...command: string[]): Promise<string> {
    const [program = '', ...args] = command.map((word) => this.#mounted(word))
    return (await promisify(execFile)(program, args, this.#options)).stdout
  }

  async passes(kind: 'startup' | 'readiness' | 'liveness'): Promise<boolean> {
    const { exec, httpGet } = this.#container[`${kind}Probe`]
    if (exec !== undefined)
      return this.exec(...exec.command).then(
        () => true,
        () => false,
      )
    const port = this.#container.ports.find(({ name }: ApiObject) => name === httpGet.port).containerPort
    // Skip certificate verification, as the kubelet does for its probes.
    const status = await statusOf(`${httpGet.scheme}://${this.ip}:${port}${httpGet.path}`, {
      rejectUnauthorized: false,
    })
    return status === 200
  }

  async untilReady(): Promise<void> {
    await until(() => this.passes('startup'), 500)
    await until(() => this.passes('readiness'), 100)
  }

  async #template(): Promise<ApiObject> {
    const { api, namespace, set } = this.#site
    return (await api.call(`/apis/apps/v1/namespaces/${namespace}/statefulsets/${set}`)).spec.template
  }

  /** Prepares the files and variables of a container. */
  async #enter(spec: ApiObject, container: ApiObject): Promise<void> {
    const { api, image, namespace, folder } = this.#site
    this.#container = container
    for (const { name, mountPath } of container.volumeMounts) {
      mkdirSync(this.#mounted(mountPath), { recursive: true })
      const volume = spec.volumes.find((one: ApiObject) => one.name === name) ?? {}
      for (const source of volume.projected?.sources ?? [volume])
        for (const [file, content] of Object.entries(await this.#filesOf(source, spec)))
          writeFileSync(join(this.#mounted(mountPath), file), this.#mounted(content))
    }
    const env: Record<string, string> = {
      ...image.env,
      ...podNetwork(this.#site),
      KUBERNETES_SERVICE_HOST: '127.0.0.1',
      KUBERNETES_SERVICE_PORT: String(api.port),
    }
    this.#options = { cwd: this.#mounted(container.workingDir ?? folder), env }
    const fields: ApiObject = {
      'metadata.name': this.name,
      'metadata.namespace': namespace,
      'status.podIP': this.ip,
    }
    for (const {
      name,
      value,
      valueFrom: { fieldRef, secretKeyRef: secret } = {} as ApiObject,
    } of container.env) {
      if (secret !== undefined) env[name] = (await secretOf(this.#site, secret.name))[secret.key] as string
      else
        env[name] = fieldRef === undefined ? this.#mounted(this.#expanded(value)) : fields[fieldRef.fieldPath]
    }
  }

  async #filesOf(source: ApiObject, spec: ApiObject): Promise<Record<string, string>> {
    const { configMap, secret, serviceAccountToken } = source
    const { api } = this.#site
    if (configMap !== undefined) return (await api.call(`${this.#path}/configmaps/${configMap.name}`)).data
    if (serviceAccountToken !== undefined) {
      const { status } = await api.call(`${this.#path}/serviceaccounts/${spec.serviceAccountName}/token`, {
        spec: {},
      })
      return { [serviceAccountToken.path]: status.token }
    }
    if (secret === undefined) return {}
    const data = await secretOf(this.#site, secret.secretName)
    return secret.items
      ? Object.fromEntries(secret.items.map(({ key, path }: ApiObject) => [path, data[key]]))
      : data
  }

  #expanded(text: string): string {
    return text.replace(/\$\((\w+)\)/g, (whole, name) => this.#options.env[name] ?? whole)
  }

  #mounted(text: string): string {
    return text.replace(/\/(etc|var\/lib)\/ringcache\b/g, (path) => join(this.#site.folder, this.name, path))
  }
}

/** Returns the HTTP status of a GET request, or 0 if there is no response. */
export function statusOf(url: string, options: object): Promise<number> {
  return new Promise((done) => {
    get(url, { ...options, agent: false }, (response) => done(response.resume().statusCode ?? 0)).on(
      'error',
      () => done(0),
    )
  })
}
