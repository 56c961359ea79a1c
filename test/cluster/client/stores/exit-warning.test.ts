import { expect, it, onTestFinished, vi } from 'vitest'
import { connect } from '../../../../src/client/connect.ts'
import { WatchedStore } from '../../../support/databases/watched-store.ts'
import { PATIENT } from '../../../support/runner/patience.ts'

it('an embedded cache prints a warning if the process exits with unflushed write-behind writes', async () => {
  const before = process.listeners('exit')
  const added = () => process.listeners('exit').filter((listener) => !before.includes(listener))
  const cache = await connect({ ...PATIENT, embedded: { regions: [{ name: 'users', write: 'behind' }] } })
  onTestFinished(() => cache.close())
  const printedOnExit = () => {
    const write = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
    for (const listener of added()) listener(0)
    const text = write.mock.calls.join()
    write.mockRestore()
    return text
  }
  const users = cache.region('users', { store: new WatchedStore(), flushInterval: '1h' })
  await users.mset({ a: 1, b: 2 })
  expect(printedOnExit()).toContain('unflushed writes to users are lost (2)')
  await users.flush()
  expect(printedOnExit()).toBe('')
  await cache.close()
  expect(added()).toEqual([])
})
