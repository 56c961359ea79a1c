/**
 * The name of the coherent region of a `ProcessCluster`. In a coherent region, writes wait until the clients' near
 * caches have dropped the old value.
 */
export const COHERENT_REGION = 'coherent'
