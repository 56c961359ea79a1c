/**
 * Calls methods in a child process that runs at an endpoint of the test network. The parent uses `RemoteProcess`, and
 * the child uses `serveMethods`.
 */

import type { End, Network } from './network/network.ts'
import { Launched, THIS_BUILD } from './processes.ts'

interface Request {
  readonly id: number
  readonly method: string
  readonly params: unknown
}

interface Reply {
  readonly id: number
  readonly result?: unknown
  readonly error?: string
}

interface Waiting {
  readonly resolve: (result: unknown) => void
  readonly reject: (error: Error) => void
}

/**
 * The parent's handle for calling methods in a child process.
 * @typeParam M maps each method name to the types of its parameters and result
 */
export class RemoteProcess<M extends { [Name in keyof M]: { params: unknown; result: unknown } }>
  implements AsyncDisposable
{
  readonly end: End
  readonly #process: Launched
  readonly #waiting = new Map<number, Waiting>()
  #requests = 0

  /** @param module the TypeScript file that serves the methods. */
  constructor(network: Pick<Network, 'launch'>, end: End, module: string) {
    this.end = end
    this.#process = new Launched(process.execPath, [module], {
      through: (command, args) => network.launch(end, command, args),
      stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
      serialization: 'advanced',
      cwd: THIS_BUILD,
    })
    const { child } = this.#process
    child.on('message', (message) => this.#replied(message as Reply))
    child.once('exit', (code, signal) =>
      this.#failAll(new Error(`${end} ended: ${signal ?? `exit code ${code}`}`)),
    )
    child.on('error', (error) => this.#failAll(error))
  }

  call<N extends keyof M & string>(method: N, params: M[N]['params']): Promise<M[N]['result']> {
    const request: Request = { id: ++this.#requests, method, params }
    return new Promise((resolve, reject) => {
      this.#waiting.set(request.id, { resolve: resolve as Waiting['resolve'], reject })
      this.#process.child.send(request, (error) => {
        if (error !== null && this.#waiting.delete(request.id)) reject(error)
      })
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (!this.#process.isRunning) return
    await this.#process.end('SIGKILL')
  }

  #replied({ id, result, error }: Reply): void {
    const waiting = this.#waiting.get(id)
    if (waiting === undefined) return
    this.#waiting.delete(id)
    if (error === undefined) waiting.resolve(result)
    else waiting.reject(new Error(`${this.end}: ${error}`))
  }

  #failAll(error: Error): void {
    for (const waiting of this.#waiting.values()) waiting.reject(error)
    this.#waiting.clear()
  }
}

/** Runs in the child process, and executes the parent's method calls until the parent disconnects. */
export function serveMethods<M extends { [Name in keyof M]: { params: unknown; result: unknown } }>(
  methods: {
    readonly [N in keyof M]: (params: M[N]['params']) => Promise<M[N]['result']>
  },
): void {
  process.on('message', ({ id, method, params }: Request) => {
    const reply = (answer: Omit<Reply, 'id'>): void => {
      process.send?.({ id, ...answer })
    }
    methods[method as keyof M](params).then(
      (result) => reply({ result }),
      (error: unknown) =>
        reply({ error: error instanceof Error ? (error.stack ?? error.message) : String(error) }),
    )
  })
  process.once('disconnect', () => process.exit())
}
