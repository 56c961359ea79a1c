/**
 * Checks that disks keep the writes that they confirmed. When the next process opens a disk, each key must have its
 * last synced value or a value written later. The Paxos promises of a voter depend on this.
 */

import type { DurableStore } from '../../../src/kernel/storage/durable-store.ts'
import type { SimulatedDisk } from '../../../src/testing/simulated-disk.ts'

type Value = Uint8Array | undefined

export class DiskWitness {
  /**
   * The values that each key of each disk may have: the last synced value, and all later values, whether synced or not.
   */
  readonly #written = new Map<SimulatedDisk, Map<string, Value[]>>()
  readonly #violation: (what: string) => void

  constructor(violation: (what: string) => void) {
    this.#violation = violation
  }

  /**
   * Checks the content of the disk when a process opens `store` on it, and returns a wrapper that records the writes to
   * `store`.
   */
  watch(disk: SimulatedDisk, store: DurableStore): DurableStore {
    if (disk.isEmpty) this.#written.delete(disk)
    const written = this.#written.get(disk) ?? new Map<string, Value[]>()
    this.#written.set(disk, written)
    for (const [key, values] of written) {
      const found = disk.look(key)
      if (!values.some((value) => isSame(value, found)))
        this.#violation(`the disk of ${disk.host.name} forgot ${key}, which was synced`)
      written.set(key, [found])
    }
    return {
      get: (key) => store.get(key),
      entries: (prefix) => store.entries(prefix),
      write: async (changes, options) => {
        const copies = changes.map(({ key, value }) => ({ key, value: value?.slice() }))
        for (const { key, value } of copies) written.set(key, [...(written.get(key) ?? [undefined]), value])
        await store.write(changes, options)
        if (!options.sync) return
        for (const { key, value } of copies) {
          const values = written.get(key) ?? []
          written.set(key, values.slice(Math.max(0, values.indexOf(value))))
        }
      },
      close: () => store.close(),
    }
  }
}

function isSame(a: Value, b: Value): boolean {
  return a === undefined || b === undefined ? a === b : Buffer.compare(a, b) === 0
}
