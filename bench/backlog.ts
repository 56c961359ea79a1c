/** What it costs a primary to compare an arriving value with the changes in its backlog (docs/internals/sites.md, X6). */

import { ByteWriter } from '../src/kernel/bytes.ts'
import { writeSetStart } from '../src/replication/log/effects.ts'
import { EMPTY_NOTE, writeNote } from '../src/replication/log/site-notes.ts'
import { UnseenChanges } from '../src/replication/primary/sites/unseen-changes.ts'
import { Backlog } from '../src/replication/state/replicas/backlog.ts'
import { Replica } from '../src/replication/state/replicas/replica.ts'
import { Horizon } from '../src/replication/state/sites/horizon.ts'
import { Link } from '../src/replication/state/sites/link.ts'
import { NO_SITES } from '../src/topology/sites.ts'
import type { RegionRecord } from '../src/topology/topology.ts'
import { removal, START } from '../src/wire/site-changes.ts'

const HELP = `npm run bench -- backlog
Times the search of a partition's backlog for the changes that another site had not seen. It takes no options.`

const RECORDS = 250_000
const VALUE = new Uint8Array(100)
const FIELDS = {
  codec: 0,
  createdAtMs: 1,
  expiresAtMs: 0,
  graceMs: 0,
  tagCount: 0,
  tags: undefined,
  tagsStart: 0,
  tagsEnd: 0,
}
const RUNS = 51

export async function run(args: readonly string[]): Promise<number> {
  if (args.length > 0) {
    console.log(HELP)
    return args.includes('--help') ? 0 : 2
  }
  const { backlog, replica } = fill()
  const search = (sites: number, unseen: number, horizon: Horizon): number => {
    const seen = [{ site: 1, epoch: 1, sequence: RECORDS - unseen }]
    const change = { ...removal('delete', Buffer.from('key-1'), START), seen }
    const link = linkOf(sites)
    const startMs = performance.now()
    new UnseenChanges({ backlog, replica, link, horizon, origin: 2, seen }, [change]).of(change, [])
    return (performance.now() - startMs) * 1000
  }
  console.log(
    `${RECORDS} sets of 100 bytes in one partition; medians of ${RUNS} searches\nunseen records  µs`,
  )
  for (const unseen of [5000, 1000, 100, 10, 0]) {
    const horizon = new Horizon(undefined)
    const times = Array.from({ length: RUNS }, () => search(2, unseen, horizon)).sort((a, b) => a - b)
    console.log(`${String(unseen).padStart(14)}  ${times[RUNS >> 1]?.toFixed(1)}`)
  }
  for (const sites of [2, 3])
    console.log(
      `whole backlog, without slices, ${sites} sites: ${(search(sites, 10, new Horizon(undefined)) / 1000).toFixed(1)} ms`,
    )
  return 0
}

function fill(): { backlog: Backlog; replica: Replica } {
  const ignore = (): void => {}
  const backlog = new Backlog(64 * 1024 * 1024, ignore, ignore)
  const replica = new Replica(0, 1, 0, 0, [0])
  const w = new ByteWriter(256)
  const seen = [{ site: 2, epoch: 1, sequence: 1 }]
  for (let sequence = 1; sequence <= RECORDS; sequence++) {
    const key = Buffer.from(`key-${sequence}`)
    w.clear()
    writeNote(w, { ...EMPTY_NOTE, site: 1, kind: 'set', timeMs: Date.now(), seen, tagsSeen: seen })
    writeSetStart(w, undefined, Number.NaN, 0, key, 0, key.length, FIELDS, false)
    w.blob(VALUE)
    replica.appended(1)
    replica.kept(
      backlog.append(0, 1, sequence, w.bytes, w.length, replica.lastRecord, undefined),
      backlog.first,
    )
  }
  return { backlog, replica }
}

function linkOf(count: number): Link {
  const member = (id: number) => ({ id, name: `site${id}`, clusterId: `${id}`, address: '' })
  const members = Array.from({ length: count }, (_, i) => member(i + 1))
  const group = { name: 'default', replicationFactor: 1, firstPartition: 0, partitionCount: 1 }
  // The search reads only the number of the region.
  return new Link({ regionId: 0 } as RegionRecord, group, { ...NO_SITES, members }, member(1))
}
