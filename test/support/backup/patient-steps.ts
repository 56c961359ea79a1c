import { FolderProcess } from '../../../src/adapters/backup/folder-process.ts'
import { PATIENT } from '../patience.ts'

/**
 * A `DirectoryStore` has one timeout for all its steps. Until the returned function is called, steps get a long one instead, so
 * that a short timeout applies only to the step that must exceed it.
 */
export function makeStepsPatient(): () => void {
  const { prototype } = FolderProcess
  const { call } = prototype
  prototype.call = function (this: FolderProcess, name, args, _timeoutMs, what) {
    return Reflect.apply(call, this, [name, args, PATIENT.timeout, what]) as never
  }
  return () => {
    prototype.call = call
  }
}
