/** The last steps that the builds of both packages share. */

import fs from 'node:fs'
import path from 'node:path'
import type { Metafile } from 'esbuild'
import { withConstants } from './build-constants.ts'

/** Rewrites the ECMAScript modules that esbuild has written according to its `metafile`, so that they run faster. */
export async function finishBundles({ outputs }: Metafile): Promise<void> {
  const files = new Map(Object.keys(outputs).map((file) => [file, fs.readFileSync(file, 'utf8')]))
  for (const [file, code] of await withConstants(files)) fs.writeFileSync(file, inAscii(code))
}

/**
 * Replaces the non-ASCII characters that esbuild leaves in comments and regular expressions despite `charset: 'ascii'`.
 */
function inAscii(code: string): string {
  const signs: Record<string, string> = { '−': '-', '∞': 'Infinity', '×': '*', '±': '+/-', '→': '->' }
  return code
    .replace(/^ *(\/\*\*|\*|\/\/) .*/gm, (comment) =>
      comment.replace(/[−∞×±→]/g, (sign) => signs[sign] ?? sign),
    )
    .replace(/[\u0080-\uffff]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)
}

/** Writes LICENCES.txt into `folder`, for all packages that esbuild has bundled according to its `metafiles`. */
export function writeLicences(folder: string, metafiles: readonly Metafile[]): void {
  const licences = licencesOf(metafiles.flatMap(({ inputs }) => Object.keys(inputs)))
  fs.writeFileSync(path.join(folder, 'LICENCES.txt'), licences.join(`\n${'-'.repeat(80)}\n\n`))
}

/** Collects the licences of the packages that `files` belong to. Packages with the same licence text share one copy. */
function licencesOf(files: readonly string[]): string[] {
  const folders = files.flatMap((file) => {
    const [folder] = /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(file) ?? []
    return folder === undefined ? [] : [path.resolve(folder)]
  })
  const packagesByText = new Map<string, string>()
  for (const folder of [...new Set(folders)].sort()) {
    const { name, version, license } = JSON.parse(fs.readFileSync(path.join(folder, 'package.json'), 'utf8'))
    const file = fs.readdirSync(folder).find((one) => /^licen[cs]e/i.test(one))
    // Some packages of the AWS SDK have no licence file, so the licence text of the S3 client is used for them.
    const isLikeS3 = name.startsWith('@aws-sdk/') && license === 'Apache-2.0'
    if (file === undefined && !isLikeS3) throw new Error(`${name} has no licence file`)
    const source = file === undefined ? path.join(folder, '../client-s3/LICENSE') : path.join(folder, file)
    const text = fs.readFileSync(source, 'utf8').trim()
    packagesByText.set(text, `${packagesByText.get(text) ?? ''}${name} ${version}\n`)
  }
  return [...packagesByText].map(([text, names]) => `${names}\n${text}\n`)
}
