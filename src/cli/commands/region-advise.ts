/** `ringcache region advise`: estimates the hit ratio that regions would have at other sizes. */

import { Option } from 'commander'
import { roundedSize } from '../../kernel/text/unit-text.ts'
import type { AdvisedSize, RegionAdvice } from '../../wire/services/admin-curves.ts'
import type { Command } from '../command.ts'
import { ClusterCommand, type SharedOptions } from '../connection/connection.ts'
import { EXIT } from '../exit-codes.ts'
import { entriesText, print, report, silenceText } from '../terminal/output.ts'
import { paragraph, table } from '../terminal/table.ts'

const BAR_COLUMNS = 25
const FACTORS: Readonly<Record<number, string>> = { 0.5: 'half', 1: 'now', 2: 'twice', 4: 'four times' }

export function adviseCommand(): Command {
  return new ClusterCommand('advise')
    .description(
      'Show what more memory would buy. The nodes estimate the hit ratio at half, twice and four times the size from a sample of recent reads.',
    )
    .example('', 'sessions --json')
    .argument('[name]', 'name of the region (default: all regions)')
    .addOption(new Option('--json', 'the same as --output json').implies({ output: 'json' }))
    .clientAction(async (admin, options: SharedOptions, name: string | undefined) => {
      const regions = await admin.regions.advise(name)
      const { missing } = regions
      print(options, { regions, missing }, () => regions.map(adviceText).join('\n\n'))
      for (const node of missing) report(`${silenceText(node)}; its reads and entries are not counted`)
      if (missing.length > 0) process.exitCode = EXIT.unreachable
    })
}

function adviceText({ region, sizes, summary, notes }: RegionAdvice): string {
  const head = paragraph(`${region}: ${summary}`)
  if (sizes.length === 0) return head
  const rows = sizes.map((size) => [
    FACTORS[size.factor] ?? '',
    limitsText(size),
    `${(100 * size.hitRatio).toFixed(1).padStart(5)}%`,
    '█'.repeat(Math.round(size.hitRatio * BAR_COLUMNS)).padEnd(BAR_COLUMNS, '·'),
  ])
  return [head, table(['', 'SIZE', 'HIT RATIO', ''], rows), ...notes.map((note) => paragraph(note))].join(
    '\n',
  )
}

function limitsText({ bytes, entries }: AdvisedSize): string {
  if (entries === 0) return roundedSize(bytes)
  return bytes === 0 ? entriesText(entries) : `${roundedSize(bytes)}, ${entriesText(entries)}`
}
