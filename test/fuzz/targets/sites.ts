/** Fuzz targets for the messages between sites, and between a synchronizer and the nodes of its cluster. */

import { decode, encode } from '../../../src/wire/site-requests.ts'
import { SITE_LAYOUTS } from '../../unit/golden/site-samples.ts'
import { type Target, target } from '../target.ts'
import { golden } from './golden.ts'

export const siteTargets: readonly Target[] = SITE_LAYOUTS.map(({ name, layout }) =>
  target({
    name: `sites: ${name}`,
    samples: () => golden('sites.txt', name),
    refusals: ['PROTOCOL_ERROR'],
    read: (bytes) => decode(layout, bytes),
    write: (value) => encode(layout, value),
  }),
)
