/** Passes each operation to the part of the node that carries it out. */

import { type OperationKind, specOf } from '../wire/operation-specs.ts'
import type { DataPlane } from './data-plane.ts'
import type { StreamPorts } from './feature-ports.ts'
import type { OperationContext } from './operation-context.ts'

/** The handlers that need the state of the client's session. They act on the session's current operation. */
export interface SessionHandlers {
  readonly features: StreamPorts
  /** Runs a read and logs its answer, so that a retry gets the same answer. */
  readAndRecord(plane: DataPlane): void
  write(plane: DataPlane): void
  /** Runs a write whose value the client has uploaded in chunks. */
  uploadedWrite(plane: DataPlane): void
}

/** The kinds of operations that are left to `StreamPorts.execute`. */
export type FeatureKind = Exclude<OperationKind, keyof typeof ROUTES>

type Route = (plane: DataPlane, context: OperationContext, session: SessionHandlers) => void

const ROUTES: Readonly<Record<'read' | 'write' | 'uploaded-write' | 'scan' | 'stats', Route>> = {
  read: (plane, context, session) => {
    if (context.op.isRecorded) session.readAndRecord(plane)
    else plane.dispatcher.read(context, session.features.copiesFor(context))
  },
  write: (plane, _, session) => session.write(plane),
  'uploaded-write': (plane, _, session) => session.uploadedWrite(plane),
  scan: (plane, context) => plane.scans.execute(context),
  stats: (plane, context) => plane.dispatcher.stats(context),
}

/** The routes by opcode, because a look-up by number is faster than a look-up by name. */
const ROUTE_BY_OPCODE: readonly (Route | undefined)[] = Array.from(
  { length: 256 },
  (_, opcode) => (ROUTES as Partial<Record<OperationKind, Route>>)[specOf(opcode).kind],
)

/** @throws CacheError when the operation is refused: nothing happened */
export function route(plane: DataPlane, context: OperationContext, session: SessionHandlers): void {
  const run = ROUTE_BY_OPCODE[context.op.opcode]
  if (run === undefined) session.features.execute(context)
  else run(plane, context, session)
}
