/** Empty folders for tests, which are removed whether the tests pass or fail. */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, onTestFinished } from 'vitest'

/**
 * Creates a temporary folder. Call this in a test or its `beforeEach`. The folder is removed after the test's
 * `afterEach` hooks.
 */
export function folderForTest(): string {
  return temporaryFolder(onTestFinished)
}

/**
 * Creates a temporary folder. Call this at the top level of a file or in a `describe`. The folder is removed at the end
 * of the suite. `afterAll` hooks that are registered after this call can still use the folder.
 */
export function folderForSuite(): string {
  return temporaryFolder(afterAll)
}

function temporaryFolder(atEnd: (remove: () => void) => void): string {
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-test-'))
  atEnd(() => rmSync(folder, { recursive: true, force: true }))
  return folder
}
