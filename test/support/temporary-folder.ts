/** Empty folders for tests, which are removed whether the tests pass or fail. */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, onTestFinished } from 'vitest'

/** For a test or its `beforeEach`. The folder is removed after the test's `afterEach` hooks. */
export function folderForTest(): string {
  return temporaryFolder(onTestFinished)
}

/** For the body of a file or a `describe`. The folder is removed after the `afterAll` hooks that follow this call. */
export function folderForSuite(): string {
  return temporaryFolder(afterAll)
}

function temporaryFolder(atEnd: (remove: () => void) => void): string {
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-test-'))
  atEnd(() => rmSync(folder, { recursive: true, force: true }))
  return folder
}
