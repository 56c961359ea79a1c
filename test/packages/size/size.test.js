/** Tests how much disk space and how many packages an installation of ringcache adds to an application. */

import assert from 'node:assert/strict'
import { lstatSync, readdirSync, readFileSync } from 'node:fs'
import path from 'node:path'
import { test } from 'node:test'

const MEGABYTES_MAX = 61
const PACKAGES_MAX = 80
/** The size to which each file is rounded up, because file systems allocate whole blocks. */
const BLOCK_BYTES = 4096

const { packages } = JSON.parse(readFileSync('node_modules/.package-lock.json', 'utf8'))

/**
 * Returns the folder to which the package `name` resolves from the folder `from`, or undefined if the package is not
 * installed.
 */
function placeOf(name, from) {
  for (let folder = from; ; folder = folder.slice(0, folder.lastIndexOf('/node_modules/'))) {
    const place = `${folder}/node_modules/${name}`
    if (packages[place] !== undefined) return place
    if (!folder.includes('/node_modules/')) break
  }
  return packages[`node_modules/${name}`] && `node_modules/${name}`
}

function installed() {
  const places = new Set(['node_modules/ringcache'])
  for (const place of places) {
    const { dependencies, optionalDependencies } = packages[place]
    for (const name of Object.keys({ ...dependencies, ...optionalDependencies })) {
      const found = placeOf(name, place)
      if (found !== undefined) places.add(found)
    }
  }
  return [...places]
}

/** Returns the disk usage of a folder in bytes. Nested packages are excluded, because they are counted separately. */
function bytesOf(folder) {
  let bytes = BLOCK_BYTES
  for (const entry of readdirSync(folder, { withFileTypes: true })) {
    const file = path.join(folder, entry.name)
    if (!entry.isDirectory()) bytes += Math.ceil(lstatSync(file).size / BLOCK_BYTES) * BLOCK_BYTES
    else if (entry.name !== 'node_modules') bytes += bytesOf(file)
  }
  return bytes
}

test(`installing ringcache adds at most ${MEGABYTES_MAX} MB and ${PACKAGES_MAX} packages`, () => {
  const places = installed()
  const megabytes = places.reduce((sum, place) => sum + bytesOf(place), 0) / 1e6
  console.log(`> ${places.length} packages, ${megabytes.toFixed(1)} MB`)
  assert.ok(places.length > 10, 'the dependencies are found')
  assert.ok(places.length <= PACKAGES_MAX, `${places.length} packages: ${places.join(' ')}`)
  assert.ok(megabytes <= MEGABYTES_MAX, `${megabytes} MB`)
})
