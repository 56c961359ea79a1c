/**
 * Hides the AWS settings of this machine from a test, so that the SDK contacts only servers that the test has started.
 */

import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { onTestFinished, vi } from 'vitest'

/**
 * Until the test ends, uses an empty home directory, disables the EC2 metadata service, and sets the given AWS
 * credentials in the environment.
 */
export function isolateAws(key: string | undefined, secret: string | undefined): void {
  const home = mkdtempSync(join(tmpdir(), 'ringcache-home-'))
  mkdirSync(join(home, '.aws'))
  for (const name of Object.keys(process.env)) if (name.startsWith('AWS_')) vi.stubEnv(name, undefined)
  vi.stubEnv('HOME', home)
  vi.stubEnv('AWS_EC2_METADATA_DISABLED', 'true')
  vi.stubEnv('AWS_ACCESS_KEY_ID', key)
  vi.stubEnv('AWS_SECRET_ACCESS_KEY', secret)
  onTestFinished(() => {
    vi.unstubAllEnvs()
    rmSync(home, { recursive: true })
  })
}

/** Sends the requests for every service of AWS to `endpoint`. */
export function routeAwsTo(endpoint: string): void {
  vi.stubEnv('AWS_ENDPOINT_URL', endpoint)
}

/**
 * Writes a file into `~/.aws` of a test that has called `isolateAws`.
 * @returns the path of the file
 */
export function writeAwsFile(name: string, content: string): string {
  const path = join(process.env['HOME'] ?? '', '.aws', name)
  if (!path.includes('ringcache-home-')) throw new Error('call isolateAws first')
  writeFileSync(path, content)
  return path
}
