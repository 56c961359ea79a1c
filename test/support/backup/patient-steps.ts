import { FolderProcess } from '../../../src/adapters/backup/folder-process.ts'
import { PATIENT } from '../runner/patience.ts'

/**
 * Gives every step of a `DirectoryStore` a long timeout until the returned function is called. A store has a single
 * timeout for all its steps, so this lets a test apply a short timeout only to the step that must exceed it.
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
