/**
 * A msgpackr instance with the client's options. Tests use it as the reference for the client's own MessagePack reader
 * and writer.
 */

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
