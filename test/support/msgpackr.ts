/** msgpackr with the options of the client: the reference for its own reader and writer. */

import { Packr } from 'msgpackr'

export const packr: Packr = new Packr({
  useRecords: false,
  mapsAsObjects: true,
  variableMapSize: true,
  moreTypes: true,
  useBigIntExtension: true,
  useToJSON: false,
  copyBuffers: true,
})
