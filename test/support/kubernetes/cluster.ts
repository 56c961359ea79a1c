/** A real Kubernetes with three machines (cluster.sh), and a shell in it. */

import { existsSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { Recorded, THIS_BUILD } from '../../harness/processes.ts'

// biome-ignore lint/suspicious/noExplicitAny: Helm or the API server has checked the shape of these objects
export type ApiObject = any

const PROGRAMS = join(THIS_BUILD, '.ringcache/services/kubernetes/bin')

export const HELM: string = join(PROGRAMS, 'helm')
/** Whether `scripts/install-services.sh kubernetes` has run. */
export const hasKubernetes: boolean = existsSync(join(PROGRAMS, 'coredns'))

export class Kubernetes {
  /** The folder in which commands run. It holds the chart as `deploy/helm`, as a checkout does. */
  readonly folder: string = mkdtempSync(join(tmpdir(), 'ringcache-kubernetes-'))

  async start(imageArchives: readonly string[]): Promise<void> {
    mkdirSync(join(this.folder, 'images'))
    for (const archive of imageArchives) symlinkSync(archive, join(this.folder, 'images', basename(archive)))
    symlinkSync(join(THIS_BUILD, 'deploy'), join(this.folder, 'deploy'))
    await this.#script('up')
  }

  /**
   * Runs a command line of bash, and returns its output.
   * @throws Error containing the output unless the line exits with 0
   */
  run(line: string): Promise<string> {
    return this.#script('run', 'bash', '-ec', line)
  }

  async get(what: string): Promise<ApiObject> {
    return JSON.parse(await this.run(`kubectl get ${what} --output json 2>/dev/null`))
  }

  async create(object: ApiObject): Promise<void> {
    writeFileSync(join(this.folder, 'object.json'), JSON.stringify(object))
    await this.run('kubectl create --filename object.json')
  }

  /** Directs all later commands to a namespace, which admits only pods of the security level `restricted`. */
  async enter(namespace: string): Promise<void> {
    await this.run(`kubectl get namespace ${namespace} || kubectl create namespace ${namespace}
      kubectl label --overwrite namespace ${namespace} pod-security.kubernetes.io/enforce=restricted
      kubectl config set-context --current --namespace ${namespace}
      kubectl wait serviceaccount/default --for=create`)
  }

  async stop(): Promise<void> {
    await this.#script('down')
    rmSync(this.folder, { recursive: true, force: true })
  }

  async #script(...words: readonly string[]): Promise<string> {
    const env = { WORK: this.folder, PATH: `${PROGRAMS}:${process.env['PATH']}:/usr/sbin` }
    const script = join(import.meta.dirname, 'cluster.sh')
    const { code, output } = await new Recorded('bash', [script, ...words], { cwd: this.folder, env })
      .finished
    if (code !== 0) throw new Error(`${words.at(-1)} ended with ${code}:\n${output}`)
    return output.trim()
  }
}
