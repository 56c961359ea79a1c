/** Passes each operation to the part of the node that carries it out. */

import { CacheError } from '../kernel/errors.ts'
import { type OperationKind, specOf } from '../wire/operation-specs.ts'
import { Opcode } from '../wire/operations.ts'
import type { DataPlane } from './data-plane.ts'
import type { NearFeed } from './near-feed.ts'
import type { OperationContext } from './operation-context.ts'

/** The handlers that need the state of the client's session. They act on the session's current operation. */
export interface SessionHandlers {
  /** @returns undefined unless the client wants the answer for its near cache */
  nearFeed(plane: DataPlane): NearFeed | undefined
  /** Runs a read and logs its answer, so that a retry gets the same answer. */
  readAndRecord(plane: DataPlane): void
  write(plane: DataPlane): void
  /** Enlarges the stream's flow control window, for a client with a long round trip. */
  widen(): void
  /** Runs a write whose value the client has uploaded in chunks. */
  uploadedWrite(plane: DataPlane): void
}

type Route = (plane: DataPlane, context: OperationContext, session: SessionHandlers) => void

const ROUTES: Readonly<Record<OperationKind, Route>> = {
  read: (plane, context, session) => {
    if (context.op.isRecorded) session.readAndRecord(plane)
    else plane.dispatcher.read(context, session.nearFeed(plane))
  },
  fetch: (plane, context, session) => plane.dispatcher.fetch(context, session.nearFeed(plane)),
  lease: (plane, context) => plane.dispatcher.lease(context),
  write: (plane, _, session) => session.write(plane),
  'uploaded-write': (plane, _, session) => session.uploadedWrite(plane),
  scan: (plane, context) => plane.scans.execute(context),
  search: (plane, context) => plane.searches.execute(context),
  stats: (plane, context) => plane.dispatcher.stats(context),
  publish: (plane, context) => plane.messages.publish(context),
  subscribe: (plane, context) => plane.messages.subscribe(context),
  unsubscribe: (plane, context) => plane.messages.unsubscribe(context),
  watch: (plane, context) => plane.watches.watch(context),
  lock: (plane, context) => plane.locks.execute(context),
  pending: (plane, context) => plane.pending.execute(context),
  sites: (plane, context, session) => {
    if (context.op.opcode === Opcode.import) session.widen()
    plane.sites.execute(context)
  },
  none: (_, { op }) => {
    throw new CacheError('UNSUPPORTED', `there is no operation 0x${op.opcode.toString(16)}`)
  },
}

/** The routes by opcode, because a look-up by number is faster than a look-up by name. */
const ROUTE_BY_OPCODE: readonly Route[] = Array.from(
  { length: 256 },
  (_, opcode) => ROUTES[specOf(opcode).kind],
)

/** @throws CacheError when the operation is refused: nothing happened */
export function route(plane: DataPlane, context: OperationContext, session: SessionHandlers): void {
  const run = ROUTE_BY_OPCODE[context.op.opcode] ?? ROUTES.none
  run(plane, context, session)
}
