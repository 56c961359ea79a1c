import { readdirSync } from 'node:fs'
import { expect, it } from 'vitest'
import { LevelStore } from '../../../../src/adapters/level/level-store.ts'
import { folderForTest } from '../../../support/runner/temporary-folder.ts'

it('the store starts a new LevelDB log file only after the previous log was flushed to table files', async () => {
  const folder = folderForTest()
  const logs = new Set<string>()
  const store = await LevelStore.open(folder)
  for (let i = 0; i < 120; i++) {
    await store.write([{ key: `k${i % 3}`, value: new Uint8Array(100_000).fill(i) }], { sync: false })
    const present = readdirSync(folder).filter((name) => name.endsWith('.log'))
    expect(present).toHaveLength(1)
    logs.add(present[0] as string)
  }
  expect(logs.size).toBeGreaterThan(3)
  await store.close()
})
