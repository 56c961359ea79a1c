/** A client that neither encodes nor decodes values: it works on RawValues. */

import { CacheClient } from './cache-client.ts'
import { RegionHandle } from './calls/target.ts'
import { ClientCore, type ClientPorts } from './client-core.ts'
import { type RawValue, RawValueCodec } from './codecs/raw-value.ts'
import type { ClientSettings } from './options/client-options.ts'

/** Use `openRawClient`, unless you need regions with different prefixes. */
export class RawClientCore extends ClientCore {
  override readonly values: RawValueCodec = new RawValueCodec()

  constructor(ports: ClientPorts, settings: ClientSettings) {
    super(ports, settings, async () => {}, undefined)
  }
}

/** Opens a connected client. @throws CacheError UNAVAILABLE, NOT_READY. */
export async function openRawClient(
  ports: ClientPorts,
  settings: ClientSettings,
): Promise<CacheClient<RawValue>> {
  const core = new RawClientCore(ports, settings)
  try {
    await core.contact()
  } catch (error) {
    await core.close()
    throw error
  }
  return new CacheClient<RawValue>(
    core,
    new RegionHandle(settings.region, settings.keyPrefix, settings.hashesLongKeys),
  )
}
