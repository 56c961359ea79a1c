/** The calls of proto/admin.proto that link regions with other clusters, as plain objects and functions (see admin.ts). */

/** See `RegionSites` in topology/sites.ts. */
export interface SitesMessage {
  readonly mode: string
  readonly source: string
  readonly onGap: string
  readonly site: string
  readonly members: readonly SiteMemberMessage[]
  readonly version: number
}

export interface SiteMemberMessage {
  readonly name: string
  readonly clusterId: string
  readonly id: number
  readonly address: string
}

export interface SiteRegionMessage {
  readonly name: string
  readonly regionId: number
  readonly partitions: number
  /** Null: the region was never meant for several sites. */
  readonly sites: SitesMessage | null
}

export interface ListSitesReply {
  readonly clusterId: string
  readonly clusterName: string
  /** The lowest number that no region has had. */
  readonly nextRegionId: number
  readonly regions: readonly SiteRegionMessage[]
}

export interface ChangeSitesRequest {
  readonly region: string
  /** The present version of its sites; 0 if it has none. */
  readonly expectedVersion: number
  readonly sites: SitesMessage | null
}

export interface RenumberRegionRequest {
  readonly region: string
  readonly regionId: number
}

/** Each call concerns one cluster only, and throws a CacheError when it fails. */
export interface SitesApi {
  listSites(request: Readonly<Record<never, never>>): Promise<ListSitesReply>
  /** Answers once every primary has the list, also if it was stored before. */
  changeSites(request: ChangeSitesRequest): Promise<SiteRegionMessage>
  /** Replaces a region by an empty one with the same settings, unless it has that number already. */
  renumberRegion(request: RenumberRegionRequest): Promise<SiteRegionMessage>
}
