/** Words the event for entries that were removed after a loss of replicas (replication/failover/start-overs.ts). */

import type { Emptying } from '../../replication/failover/start-overs.ts'
import { type ReportPorts, reportEvent } from './report.ts'

const REASONS: Readonly<Record<Emptying['source'], string>> = {
  snapshot:
    'a node that led them crashed or did not return in time, so the snapshots may lack their last writes',
  memory: 'too many replicas were lost at once, so the remaining copies may lack their last writes',
}

export function reportEmptying(ports: ReportPorts, nodeId: string, emptying: Emptying): void {
  const { source, partitions, entries, regions } = emptying
  reportEvent(ports, 'cluster.emptied', {
    message: `${entries} entries of ${partitions} partitions were removed, because they may be outdated: ${REASONS[source]}. A region with \`keepAfterLoss\` keeps such entries`,
    details: { entries, partitions, source, regions: regions.join(', ') },
    // Each node reports its own partitions, so the reports of different nodes are different events.
    cause: nodeId,
  })
}
