/**
 * Checks that the protocol version, feature level and storage formats in the source have the values recorded for this
 * release. Also checks that all files state the same release version.
 */

/**
 * The source file and constant that define each version number. The numbers are parsed from the source, because most of
 * these constants are not exported.
 */
const SOURCES = {
  protocol: ['wire/frames.ts', 'PROTOCOL_VERSION_MAX'],
  featureLevel: ['wire/feature-levels.ts', 'SUPPORTED_LEVELS'],
  snapshot: ['snapshot/manifest.ts', 'FORMAT'],
  backup: ['backup/backup-manifest.ts', 'FORMAT'],
  topology: ['topology/codec.ts', 'LEVELLED_FORMAT'],
  consensusStore: ['consensus/consensus-store.ts', 'FORMAT'],
  decidedValue: ['consensus/decided-value.ts', 'FORMAT'],
  export: ['admin/export/entry-line.ts', 'FORMAT'],
  encryptedExport: ['admin/export/encrypted-export.ts', 'FORMAT'],
  encryptedValue: ['client/codecs/encrypted-value.ts', 'ENCRYPTED_FORMAT_VERSION'],
  watchCursor: ['client/watches/cursor.ts', 'FORMAT_VERSION'],
  siteMessage: ['wire/site-changes.ts', 'MESSAGE_FORMAT'],
} as const

/**
 * The version numbers of each release. Add an entry for each new release, and never change the entry of a published
 * release.
 */
const RELEASES: Readonly<Record<string, Readonly<Record<string, number>>>> = {
  '1.0.0': {
    protocol: 9,
    featureLevel: 8,
    snapshot: 6,
    backup: 6,
    topology: 3,
    consensusStore: 1,
    decidedValue: 1,
    export: 1,
    encryptedExport: 2,
    encryptedValue: 1,
    watchCursor: 1,
    siteMessage: 1,
  },
  '1.1.0': {
    protocol: 10,
    featureLevel: 9,
    snapshot: 6,
    backup: 6,
    topology: 3,
    consensusStore: 1,
    decidedValue: 1,
    export: 1,
    encryptedExport: 2,
    encryptedValue: 1,
    watchCursor: 1,
    siteMessage: 1,
  },
  '1.2.0': {
    protocol: 10,
    featureLevel: 9,
    snapshot: 6,
    backup: 6,
    topology: 3,
    consensusStore: 1,
    decidedValue: 1,
    export: 1,
    encryptedExport: 2,
    encryptedValue: 1,
    watchCursor: 1,
    siteMessage: 1,
  },
  '1.3.0': {
    protocol: 11,
    featureLevel: 9,
    snapshot: 6,
    backup: 6,
    topology: 3,
    consensusStore: 1,
    decidedValue: 1,
    export: 1,
    encryptedExport: 2,
    encryptedValue: 1,
    watchCursor: 1,
    siteMessage: 1,
  },
  '1.4.0': {
    protocol: 12,
    featureLevel: 10,
    snapshot: 6,
    backup: 6,
    topology: 3,
    consensusStore: 1,
    decidedValue: 1,
    export: 1,
    encryptedExport: 2,
    encryptedValue: 1,
    watchCursor: 1,
    siteMessage: 1,
  },
  '1.5.0': {
    protocol: 13,
    featureLevel: 11,
    snapshot: 6,
    backup: 6,
    topology: 3,
    consensusStore: 1,
    decidedValue: 1,
    export: 1,
    encryptedExport: 2,
    encryptedValue: 1,
    watchCursor: 1,
    siteMessage: 1,
  },
  '2.0.0': {
    protocol: 14,
    featureLevel: 12,
    snapshot: 7,
    backup: 7,
    topology: 3,
    consensusStore: 1,
    decidedValue: 1,
    export: 1,
    encryptedExport: 2,
    encryptedValue: 1,
    watchCursor: 1,
    siteMessage: 1,
  },
}

/** @param read returns the text of a file, given its path in the repository */
export function releaseProblems(read: (path: string) => string): string[] {
  const { version } = JSON.parse(read('package.json')) as { version: string }
  const released = RELEASES[version]
  if (released === undefined) return [`add version ${version} to RELEASES in scripts/check/release.ts`]
  const changes = Object.entries(SOURCES).flatMap(([name, [file, constant]]) => {
    // The regular expression captures the last number on the constant's line, which for a range is its upper end.
    const [, found] = new RegExp(`const ${constant}\\b.* (\\d+)( })?$`, 'm').exec(read(`src/${file}`)) ?? []
    if (Number(found) === released[name]) return []
    return `${constant} in src/${file} is ${found ?? 'missing'}, but version ${version} has ${released[name]}: raise the version (see "Releases" in CONTRIBUTING.md)`
  })
  const { featureLevel, protocol, snapshot } = released
  const mentions = [
    ['package-lock.json', `"name": "ringcache", "version": "${version}"`],
    ['src/wire/release.ts', `RELEASE_VERSION: string = '${version}'`],
    ['deploy/helm/Chart.yaml', `version: ${version} appVersion: ${version}`],
    ['docs/reference/compatibility.md', `| ${version} | ${featureLevel} | ${protocol} | ${snapshot} |`],
  ] as const
  const outdated = mentions.filter(([file, text]) => !read(file).replace(/\s+/g, ' ').includes(text))
  return [...changes, ...outdated.map(([file, text]) => `${file} must contain: ${text}`)]
}
