/** The core of a client that neither encodes nor decodes values: it works on RawValues. */

import { ClientCore, type ClientPorts } from './client-core.ts'
import { RawValueCodec } from './codecs/raw-value.ts'
import type { ClientSettings } from './options/client-options.ts'

export class RawClientCore extends ClientCore {
  skipsLargeMessages = false
  override readonly values: RawValueCodec = new RawValueCodec()

  constructor(ports: ClientPorts, settings: ClientSettings) {
    super(ports, settings, async () => {}, undefined)
    this.options.suspectsSeconds = false
    this.removals.repeatsFailures = false
  }
}
