/** Builds the Dockerfile into archives for the test cluster. An archive is kept until one of its sources changes. */

import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { THIS_BUILD } from '../../harness/processes.ts'
import { Podman } from '../image/podman.ts'

/** The repository that the guide uses. No registry is contacted, because each machine imports the archives. */
export const REPOSITORY = 'registry.example.com/ringcache'
const ARCHIVES = join(THIS_BUILD, '.ringcache/images')

/** Returns the path of an archive with the image of a checkout. Its tag is the version of that checkout. */
export async function imageOf(checkout: string): Promise<string> {
  const read = (file: string): string => readFileSync(join(checkout, file), 'utf8')
  const { version } = JSON.parse(read('package.json'))
  const copied = read('.dockerignore').match(/(?<=^!).*/gm) ?? []
  const files = execFileSync('find', ['Dockerfile', ...copied, '-type', 'f'], {
    cwd: checkout,
    encoding: 'utf8',
  })
  const hash = createHash('sha256')
  for (const file of files.trim().split('\n').sort()) hash.update(`${file}\0${read(file)}\0`)
  const archive = join(ARCHIVES, `${version}-${hash.digest('hex').slice(0, 16)}.tar`)
  if (existsSync(archive)) return archive

  mkdirSync(ARCHIVES, { recursive: true })
  for (const name of readdirSync(ARCHIVES)) if (name.startsWith(`${version}-`)) rmSync(join(ARCHIVES, name))
  const podman = new Podman()
  try {
    await podman.build(`${REPOSITORY}:${version}`, checkout)
    await podman.call('save', '--output', `${archive}.partial`, `${REPOSITORY}:${version}`)
  } finally {
    await podman.close()
  }
  renameSync(`${archive}.partial`, archive)
  return archive
}
