/** What an installation of ringcache adds to an application. */

import assert from 'node:assert/strict'
import { lstatSync, readdirSync, readFileSync } from 'node:fs'
import path from 'node:path'
import { test } from 'node:test'

const MEGABYTES_MAX = 60
const PACKAGES_MAX = 80
/** File systems allocate whole blocks. */
const BLOCK_BYTES = 4096

const { packages } = JSON.parse(readFileSync('node_modules/.package-lock.json', 'utf8'))

/** The folder in which `from` finds the package `name`, or undefined if it is not installed. */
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

/** Bytes on disk, without nested packages, which count by themselves. */
function bytesOf(folder) {
  let bytes = BLOCK_BYTES
  for (const entry of readdirSync(folder, { withFileTypes: true })) {
    const file = path.join(folder, entry.name)
    if (!entry.isDirectory()) bytes += Math.ceil(lstatSync(file).size / BLOCK_BYTES) * BLOCK_BYTES
    else if (entry.name !== 'node_modules') bytes += bytesOf(file)
  }
  return bytes
}

test(`ringcache takes at most ${MEGABYTES_MAX} MB and ${PACKAGES_MAX} packages`, () => {
  const places = installed()
  const megabytes = places.reduce((sum, place) => sum + bytesOf(place), 0) / 1e6
  console.log(`> ${places.length} packages, ${megabytes.toFixed(1)} MB`)
  assert.ok(places.length > 10, 'the dependencies are found')
  assert.ok(places.length <= PACKAGES_MAX, `${places.length} packages: ${places.join(' ')}`)
  assert.ok(megabytes <= MEGABYTES_MAX, `${megabytes} MB`)
})
