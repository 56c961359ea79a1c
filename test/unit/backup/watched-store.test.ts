import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { collect } from '../../../src/adapters/process/v8-tuning.ts'
import { WatchedStore } from '../../../src/backup/watched-store.ts'
import type { BackupStore } from '../../../src/snapshot/backup-store.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'

it('a long read from a backup store does not keep already delivered chunks in memory', async () => {
  const endless: Partial<BackupStore> = {
    async *get() {
      for (;;) yield new Uint8Array(1024)
    },
  }
  const store = await WatchedStore.open(
    Promise.resolve(endless as BackupStore),
    new VirtualTime(),
    1000,
    undefined,
  )
  const reading = store.get('part')[Symbol.asyncIterator]()
  const pieces: WeakRef<Uint8Array>[] = []
  while (pieces.length < 20) pieces.push(new WeakRef((await reading.next()).value))
  await nextTurn()
  collect('full')
  expect(pieces.filter((piece) => piece.deref() !== undefined).length).toBeLessThan(3)
  await reading.return?.()
})
