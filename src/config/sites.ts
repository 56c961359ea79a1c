/**
 * The `sites` section of a region. The section does not list the member sites, because `ringcache site add` links
 * clusters by their ids.
 */

import { GAP_POLICIES, type GapPolicy, SITE_MODES, type SiteMode } from '../topology/sites.ts'
import { choice, name } from './kinds.ts'
import { inherited, option, type Schema, section } from './option.ts'

export interface SitesSection {
  mode: SiteMode
  source?: string | undefined
  onGap: GapPolicy
}

export const sitesSchema: Schema<SitesSection> = section({
  mode: option(choice(...SITE_MODES), {
    description:
      'What is replicated to the other sites once `ringcache site add` has linked them. `copy` sends values, and `invalidate` sends sets as deletes.',
    default: 'copy',
  }),
  source: inherited(name, {
    description: 'The only site that sends. The others follow it.',
    otherwise: 'all sites send',
  }),
  onGap: option(choice(...GAP_POLICIES), {
    description:
      'What a site does with a partition of which it has missed changes. `keep` accepts old values until they expire.',
    default: 'clear',
  }),
})
