/**
 * Manages a memory cgroup (version 1 or 2) without swap, like the cgroup of a container. This requires Linux, and
 * usually root.
 */

import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { until } from '../support/runner/patience.ts'

const ROOT = '/sys/fs/cgroup'
const IS_VERSION_2 = existsSync(join(ROOT, 'cgroup.controllers'))

export class MemoryGroup implements AsyncDisposable {
  /** The memory that the processes should not exceed. */
  limitBytes = 0
  readonly #folder: string
  #membersFolder: string

  constructor(name: string, limitBytes: number, extraBytes = 0) {
    this.#folder = join(parentFolder(), `ringcache-${process.pid}-${name}`)
    this.#membersFolder = this.#folder
    mkdirSync(this.#folder)
    try {
      this.setLimit(limitBytes, extraBytes)
      if (!IS_VERSION_2) this.#write('memory.swappiness', 0)
    } catch (error) {
      rmdirSync(this.#folder)
      throw error
    }
  }

  /** The anonymous resident memory of all processes in the cgroup. */
  get anonymousBytes(): number {
    return this.#figure('memory.stat', IS_VERSION_2 ? 'anon' : 'rss')
  }

  /** The number of processes in the cgroup that the kernel has killed for lack of memory. */
  get killCount(): number {
    return this.#figure(IS_VERSION_2 ? 'memory.events' : 'memory.oom_control', 'oom_kill')
  }

  /** @param extraBytes how much more than `limitBytes` the kernel allows */
  setLimit(limitBytes: number, extraBytes: number): void {
    this.limitBytes = limitBytes
    // Forbid swap if the file for the swap limit exists. A kernel without swap accounting lacks that file.
    const swap = IS_VERSION_2 ? 'memory.swap.max' : 'memory.memsw.limit_in_bytes'
    const hasSwap = existsSync(join(this.#folder, swap))
    // In version 1, the limit of memory and swap together must never be below that of the memory.
    if (hasSwap && !IS_VERSION_2) this.#write(swap, -1)
    this.#write(IS_VERSION_2 ? 'memory.max' : 'memory.limit_in_bytes', limitBytes + extraBytes)
    if (hasSwap) this.#write(swap, IS_VERSION_2 ? 0 : limitBytes + extraBytes)
  }

  /** Makes later processes join a child cgroup without a limit of its own, like a service in a systemd slice. */
  addChild(): void {
    this.#membersFolder = join(this.#folder, 'child')
    mkdirSync(this.#membersFolder)
  }

  /** Wraps a command so that its process joins the cgroup before allocating any memory. */
  enclose(command: string, args: readonly string[]): { command: string; args: string[] } {
    const members = join(this.#membersFolder, 'cgroup.procs')
    return { command: 'sh', args: ['-c', 'echo $$ > "$0" && exec "$@"', members, command, ...args] }
  }

  /** Waits until all processes in the cgroup have ended, and then removes the cgroup. */
  async [Symbol.asyncDispose](): Promise<void> {
    await until(() => read(this.#membersFolder, 'cgroup.procs') === '', 20)
    if (this.#membersFolder !== this.#folder) rmdirSync(this.#membersFolder)
    rmdirSync(this.#folder)
  }

  #figure(file: string, name: string): number {
    const found = new RegExp(`^${name} (\\d+)$`, 'm').exec(read(this.#folder, file))
    if (found === null) throw new Error(`this kernel does not report ${name} in ${file}`)
    return Number(found[1])
  }

  #write(file: string, value: number): void {
    // Open with `r+`, so that the write fails instead of creating a file if the folder is not a cgroup.
    writeFileSync(join(this.#folder, file), String(value), { flag: 'r+' })
  }
}

/**
 * Returns the folder in which new cgroups are created, which is normally this process's own cgroup. With cgroup version
 * 2, a cgroup that contains processes cannot limit the memory of its children. In that case, the function returns the
 * nearest ancestor that can set such limits.
 */
function parentFolder(): string {
  const pattern = IS_VERSION_2 ? /^0::(.*)$/m : /^\d+:memory:(.*)$/m
  const own = pattern.exec(read('/proc/self', 'cgroup'))?.[1] ?? '/'
  const mount = IS_VERSION_2 ? ROOT : join(ROOT, 'memory')
  for (let folder = join(mount, own); folder.startsWith(mount); folder = dirname(folder)) {
    // Skip paths that do not exist, because a container may see its own cgroup directly at the mount point.
    if (!existsSync(folder)) continue
    if (!IS_VERSION_2 || read(folder, 'cgroup.subtree_control').includes('memory')) return folder
  }
  throw new Error(`no group in ${ROOT} can limit the memory of its children`)
}

function read(folder: string, file: string): string {
  return readFileSync(join(folder, file), 'utf8')
}
