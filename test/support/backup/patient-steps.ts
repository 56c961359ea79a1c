import { FolderProcess } from '../../../src/adapters/backup/folder-process.ts'
import { PATIENT } from '../runner/patience.ts'

/**
 * Overrides the timeout of all `DirectoryStore` file operations with a long timeout, until the returned function is
 * called. A test can thus set up a store that has a short timeout, and let only the operation under test time out.
 */
export function useLongStepTimeouts(): () => void {
  const { prototype } = FolderProcess
  const { call } = prototype
  prototype.call = function (this: FolderProcess, name, args, _timeoutMs, what) {
    return Reflect.apply(call, this, [name, args, PATIENT.timeout, what]) as never
  }
  return () => {
    prototype.call = call
  }
}
