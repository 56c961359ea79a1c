/** A pod that uses the cache as the guide describes, and notes every failed call and wrong counter (traffic.mjs). */

import { join } from 'node:path'
import { expect } from 'vitest'
import type { ApiObject, Kubernetes } from './cluster.ts'

const PROGRAM = '/app/test/traffic.mjs'

/** Completes the specification of a pod, so that it meets the security level `restricted`. */
export function restrictedPod(name: string, spec: ApiObject): ApiObject {
  const securityContext = { allowPrivilegeEscalation: false, capabilities: { drop: ['ALL'] } }
  const restrict = (containers: ApiObject[] = []) => containers.map((one) => ({ ...one, securityContext }))
  return {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name },
    spec: {
      ...spec,
      terminationGracePeriodSeconds: 1,
      securityContext: { runAsNonRoot: true, seccompProfile: { type: 'RuntimeDefault' } },
      initContainers: restrict(spec.initContainers),
      containers: restrict(spec.containers),
    },
  }
}

export class Application {
  readonly #kubernetes: Kubernetes

  private constructor(kubernetes: Kubernetes) {
    this.#kubernetes = kubernetes
  }

  /** Starts the pod with the addresses in the chart's notes, and writes the entries. */
  static async start(
    kubernetes: Kubernetes,
    image: string,
    notes: string,
    { env, volumeMounts, volumes }: ApiObject,
  ): Promise<Application> {
    const addresses = notes.match(/(?<=^ +)\S+\.svc\.cluster\.local:\d+$/gm) ?? []
    await kubernetes.run(
      `kubectl create configmap traffic --from-file ${join(import.meta.dirname, 'traffic.mjs')}`,
    )
    const container = {
      name: 'app',
      image,
      command: ['node', PROGRAM, 'count'],
      env: [...env, { name: 'RINGCACHE_ADDRESS', value: addresses.join() }],
      resources: { requests: { cpu: '250m' } },
      volumeMounts: [...volumeMounts, { name: 'traffic', mountPath: '/app/test' }],
    }
    await kubernetes.create(
      restrictedPod('app', {
        nodeName: 'machine1',
        // The application's DNS cache is not that of the nodes, so it can lag behind theirs.
        dnsPolicy: 'None',
        dnsConfig: { nameservers: ['10.96.0.11'] },
        volumes: [...volumes, { name: 'traffic', configMap: { name: 'traffic' } }],
        containers: [container],
      }),
    )
    await kubernetes.run('kubectl wait pod/app --for=condition=Ready --timeout=5m')
    await kubernetes.run(`kubectl exec app -- node ${PROGRAM} write`)
    return new Application(kubernetes)
  }

  /**
   * Runs a procedure, and checks that it loses no entry.
   * @returns the failed calls and wrong counters during the procedure
   */
  async problemsDuring(procedure: () => Promise<unknown>): Promise<string[]> {
    const start = (await this.#seconds()).length
    await procedure()
    // Calls that were under way when the procedure ended may still fail.
    const end = (await this.#seconds()).length + 6
    const isCalm = async (): Promise<boolean> => {
      const seconds = await this.#seconds()
      return (
        seconds.length >= end && seconds.slice(-3).every((one) => one.right > 0 && one.problems.length === 0)
      )
    }
    await expect.poll(isCalm, { interval: 2000 }).toBe(true)
    expect(await this.#kubernetes.run(`kubectl exec app -- node ${PROGRAM} missing`)).toBe('0')
    return (await this.#seconds()).slice(start).flatMap(({ problems }) => problems)
  }

  /** Runs a procedure that the application must not notice. */
  async unnoticed(procedure: () => Promise<unknown>): Promise<void> {
    expect(await this.problemsDuring(procedure)).toEqual([])
  }

  async #seconds(): Promise<{ right: number; problems: string[] }[]> {
    const lines = (await this.#kubernetes.run('kubectl logs app')).match(/^\{.*\}$/gm) ?? []
    return lines.map((line) => JSON.parse(line))
  }
}
