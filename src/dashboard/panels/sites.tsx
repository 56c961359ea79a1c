/** Shows the state of replication from other sites. The panel appears only if a region is linked to another site. */

import type { JSX } from 'preact'
import { countText, durationText } from '../../kernel/text/figures.ts'
import type { Overview } from '../../wire/services/dashboard.ts'
import { LAGGING_MS } from '../../wire/services/site-status.ts'
import { Badge, Name, Panel, Table } from '../parts/elements.tsx'

export function Sites({ overview: { regions, siteLinks } }: { overview: Overview }): JSX.Element | null {
  const rows = regions.flatMap(({ name, sites }) =>
    (sites?.members ?? [])
      .filter((member) => member.name !== sites?.site)
      .map(({ name: site }) => ({
        region: name,
        site,
        mode: `${sites?.mode}${sites?.source ? ` from ${sites.source}` : ''}`,
        isPassive: Boolean(sites?.source) && sites?.source !== site,
        link: siteLinks.find((link) => link.region === name && link.site === site),
      })),
  )
  if (rows.length === 0) return null
  const own = regions.find(({ sites }) => sites?.site)?.sites?.site
  return (
    <Panel title="Sites" aside={`What has arrived in ${own} since its nodes started`}>
      <Table
        label="sites"
        rows={rows}
        empty=""
        columns={[
          ['Region', ({ region }) => <b>{region}</b>],
          ['From', ({ site }) => <Name text={site} />],
          ['Mode', ({ mode }) => mode],
          [
            'State',
            ({ link, isPassive }) => {
              if (link === undefined) return isPassive ? 'sends nothing' : undefined
              const lags = link.lagMs > LAGGING_MS
              return <Badge tone={lags ? 'warning' : 'good'}>{lags ? 'lagging' : 'current'}</Badge>
            },
          ],
          ['Lag', ({ link }) => link && durationText(link.lagMs), 'number'],
          ['Changes', ({ link }) => link && countText(link.imported), 'number'],
          ['Gaps', ({ link }) => link && countText(link.gaps), 'number'],
          ['Conflicts', ({ link }) => link && countText(link.conflicts), 'number'],
          ['Dropped values', ({ link }) => link && countText(link.dropped), 'number'],
        ]}
      />
    </Panel>
  )
}
