/** A real kube-apiserver with its etcd, and Helm pointed at it. There are no controllers and no kubelet. */

import { execFile } from 'node:child_process'
import { generateKeyPairSync, randomUUID } from 'node:crypto'
import { existsSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs'
import { request } from 'node:https'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { text } from 'node:stream/consumers'
import { promisify } from 'node:util'
import { ServerProcess } from '../../harness/databases/server-process.ts'

// biome-ignore lint/suspicious/noExplicitAny: the API server has checked the shape of its objects
export type ApiObject = any

const PROGRAMS = resolve(import.meta.dirname, '../../../.ringcache/services/kubernetes/bin')

export const HELM: string = join(PROGRAMS, 'helm')
export const hasKubernetes: boolean = existsSync(join(PROGRAMS, 'kube-apiserver'))

export class ApiServer {
  readonly port: number
  readonly #folder = mkdtempSync(join(tmpdir(), 'ringcache-kubernetes-'))
  readonly #token = randomUUID()
  readonly #servers: ServerProcess[] = []

  /** @param port the port of the API server. etcd uses the next two ports. */
  constructor(port: number) {
    this.port = port
  }

  get certificate(): string {
    return readFileSync(join(this.#folder, 'certs/apiserver.crt'), 'utf8')
  }

  async start(): Promise<void> {
    const [clients, peers] = [1, 2].map((n) => `http://127.0.0.1:${this.port + n}`)
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'prime256v1' })
    const files = {
      'accounts.key': privateKey.export({ type: 'sec1', format: 'pem' }),
      'tokens.csv': `${this.#token},test,test,system:masters\n`,
      kubeconfig: JSON.stringify({
        'current-context': 'test',
        contexts: [{ name: 'test', context: { cluster: 'test', user: 'test' } }],
        users: [{ name: 'test', user: { token: this.#token } }],
        clusters: [
          {
            name: 'test',
            cluster: {
              server: `https://127.0.0.1:${this.port}`,
              'certificate-authority': 'certs/apiserver.crt',
            },
          },
        ],
      }),
    }
    for (const [name, content] of Object.entries(files))
      writeFileSync(join(this.#folder, name), content, { mode: 0o600 })
    await this.#run(
      'etcd',
      `--data-dir etcd --listen-client-urls ${clients} --advertise-client-urls ${clients} --listen-peer-urls ${peers}
      --initial-advertise-peer-urls ${peers} --initial-cluster default=${peers}`,
      () => fetch(`${clients}/health`),
    )
    await this.#run(
      'kube-apiserver',
      `--etcd-servers ${clients} --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --secure-port ${this.port}
      --endpoint-reconciler-type none --cert-dir certs --token-auth-file tokens.csv --authorization-mode RBAC
      --service-account-key-file accounts.key --service-account-signing-key-file accounts.key --service-account-issuer test`,
      () => this.call('/readyz'),
    )
  }

  async stop(): Promise<void> {
    for (const server of this.#servers) await server.kill()
    for (const server of this.#servers) await server.stop()
  }

  /** Sends a request to the API server that reads, creates or replaces an object. */
  call(path: string, created?: object, method: string = created ? 'POST' : 'GET'): Promise<ApiObject> {
    const headers = { authorization: `Bearer ${this.#token}`, 'content-type': 'application/json' }
    const options = { method, headers, ca: this.certificate }
    return new Promise((done, reject) => {
      request(`https://127.0.0.1:${this.port}${path}`, options, (response) => {
        text(response).then((body) => {
          if ((response.statusCode ?? 500) >= 300) reject(new Error(`${path}: ${body}`))
          else done(body.startsWith('{') ? JSON.parse(body) : body)
        }, reject)
      })
        .on('error', reject)
        .end(created && JSON.stringify(created))
    })
  }

  /** @returns the output of Helm */
  async helm(...args: string[]): Promise<string> {
    const env = { HOME: this.#folder, KUBECONFIG: join(this.#folder, 'kubeconfig') }
    const { stdout, stderr } = await promisify(execFile)(HELM, args, { env })
    return stdout + stderr
  }

  async #run(name: string, args: string, probe: () => Promise<unknown>): Promise<void> {
    const server = new ServerProcess({
      program: join(PROGRAMS, name),
      args: args.split(/\s+/),
      folder: this.#folder,
      killSignal: 'SIGKILL',
      probe: async () => void (await probe()),
    })
    this.#servers.push(server)
    await server.start()
  }
}
