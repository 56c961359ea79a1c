/** Generates docs/reference/configuration.md from the schema, so that each option is described only once. */

import type { Schema } from '../../src/config/option.ts'
import { clusterSchema } from '../../src/config/schema.ts'

const INTRODUCTION = `# Configuration

<!-- Written by \`npm run docs\` from src/config/schema.ts. Edit it there. -->

One YAML file, \`cluster.yaml\`, describes a cluster. All its nodes read it. Only \`nodes\` is required.

Durations are numbers with a unit (\`250ms\`, \`30s\`, \`5m\`, \`1h\`, \`7d\`); a bare number other than 0 is refused. Sizes are numbers
with a unit in powers of 1024 (\`512kb\`, \`64mb\`, \`2gb\`); a bare number is bytes. A misspelt or duplicate option, or a
value out of range, is refused with file, line and column.

\`\`\`yaml
nodes:
  - { id: node1, address: '127.0.0.1:7401' }
  - { id: node2, address: '127.0.0.1:7402' }
  - { id: node3, address: '127.0.0.1:7403' }
regions:
  sessions: { size: 64mb, ttl: 30m }
\`\`\`

- **Environment variables.** \`\${NAME}\` in a value stands for a variable, \`\${NAME:-default}\` for a default if it is unset or
  empty. A variable without a value is an error. Write \`$\${\` for the characters \`\${\`.
- **Paths.** A leading \`~/\` is the home folder of the user that runs the node. A relative path starts at the folder of the file.
- **Repetition.** Anchors and merge keys work (\`<<: *name\`). Put shared options under a name that begins with \`x-\`.
- **Letter case.** A word from a list of allowed values may be written in any case: \`QUORUM\` means \`quorum\`. Names and paths are case-sensitive.
- **Encoding.** UTF-8, or UTF-16 with a byte-order mark.
- **Warnings.** A node logs a warning when it starts if a value is valid but probably not meant, such as a \`memory.limit\` above the
  memory of the machine or container.
`

/** The heading and introduction above each table of options, keyed by the path of the section in cluster.yaml. */
const SECTIONS: Readonly<Record<string, string>> = {
  '': '## The cluster',
  tls: '## `tls`\n\nThis section encrypts all connections; see [security](../guide/security.md#securing-a-cluster).',
  auth: '## `auth`\n\nThis section sets how clients and nodes authenticate; see [tokens](../guide/security.md#tokens).',
  'access[]': '## `access`\n\nA list of [access rules](../guide/security.md#access-rules).',
  audit: '## `audit`',
  encryption: '## `encryption`\n\nThis section names the keys that encrypt snapshots and backups.',
  'nodes[]': '## `nodes`\n\nA list with one entry or more, at most 100.',
  replication: '## `replication`',
  memory: '## `memory`',
  limits: '## `limits`\n\nA call beyond a limit is refused with a clear error, and nothing changes.',
  'regions.<name>':
    '## `regions`\n\nA map of names to options. The region `default` always exists. Clients that name no region use it. ' +
    'List it to change its options. A name has 1 to 64 letters, digits, dots, hyphens and underscores, the first a ' +
    'letter or digit.',
  snapshots:
    '## `snapshots`\n\nEach node writes its data to its `dataDir`, and loads it when it starts; see ' +
    '[warm restart](../guide/operation.md#warm-restart). Without this section there are no snapshots. `snapshots: {}` uses the defaults.',
  backup:
    '## `backup`\n\nLocation and schedule of backups of the whole cluster; see [backups](../guide/backups.md). Without this section ' +
    '`ringcache backup` needs `--to`.',
  maintenance:
    '## `maintenance`\n\nScheduled maintenance; see [jobs](jobs.md). The cluster takes a job from this file if it has none of that ' +
    'name. Apply later changes with `ringcache jobs apply`.',
  'maintenance.tasks[]': '### `maintenance.tasks`\n\nA list with one entry or more.',
  log: '## `log`',
}

interface Row {
  readonly section: string
  readonly line: string
}

/** Returns the full text of docs/reference/configuration.md. */
export function configurationDoc(): string {
  const rows = rowsOf(clusterSchema, '', '')
  const parts = [...new Set(rows.map((row) => row.section))].map((section) => {
    const heading = SECTIONS[section]
    if (heading === undefined)
      throw new Error(`scripts/docs/configuration.ts has no heading for "${section}"`)
    const lines = rows.filter((row) => row.section === section).map((row) => row.line)
    return [
      heading,
      '',
      '| Option | Default | Allowed | Meaning |',
      '| --- | --- | --- | --- |',
      ...lines,
    ].join('\n')
  })
  return `${[INTRODUCTION.trimEnd(), ...parts].join('\n\n')}\n`
}

/** Returns one row per option below `schema`. A nested map with its own heading begins a new section. */
function rowsOf({ form }: Schema<unknown>, path: string, section: string): Row[] {
  if (form.type === 'option') {
    const { doc } = form
    const name = path.slice(section.length).replace(/^\./, '')
    const isPhrase = doc.default === 'required' || doc.default.includes(' ')
    const cells = [`\`${name}\``, isPhrase ? doc.default : `\`${doc.default}\``, doc.allowed, doc.description]
    return [{ section, line: `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |` }]
  }
  if (form.type !== 'section')
    return rowsOf(form.each, `${path}${form.type === 'list' ? '[]' : '.<name>'}`, section)
  const own = path in SECTIONS ? path : section
  return Object.entries(form.options).flatMap(([key, option]) =>
    rowsOf(option, path === '' ? key : `${path}.${key}`, own),
  )
}
