/**
 * The problems that a cluster can have, and how grave each is. The commands, the admin API and the dashboard show them.
 */

import { shellWord } from '../../kernel/text/one-line.ts'

/** The severities, the most severe first. */
const SEVERITIES = ['critical', 'warning', 'info'] as const
export type Severity = (typeof SEVERITIES)[number]

interface FindingKind {
  readonly severity: Severity
  /** Whether one more failure could lose data or cause an outage. */
  readonly unsafe?: boolean
  /**
   * Separates causes from consequences. An `absence` finding names missing nodes. An `effect` finding results from
   * missing nodes or a rebalance, and disappears when that cause does.
   */
  readonly role?: 'absence' | 'effect'
}

export interface Finding extends FindingKind {
  /** An identifier for programs. */
  readonly code: FindingCode
  /** How many partitions, nodes or copies it concerns. */
  readonly count: number
  /** The node whose absence the finding explains. */
  readonly nodeId?: string
  /** A clause that says what is wrong. */
  readonly cause: string
  /** What to do, with commands in backticks. */
  readonly advice?: string | undefined
  /** Commands that solve the problem, quoted for a POSIX shell. */
  readonly commands?: readonly string[] | undefined
}

const KINDS = {
  'partitions-lost': { severity: 'critical', unsafe: true },
  'partitions-blocked': { severity: 'critical', unsafe: true },
  'partitions-single': { severity: 'warning', unsafe: true, role: 'effect' },
  'partitions-incomplete': { severity: 'warning', unsafe: true, role: 'effect' },
  'partitions-unsettled': { severity: 'info', unsafe: true, role: 'effect' },
  'partitions-learning': { severity: 'info', unsafe: true, role: 'effect' },
  'nodes-failed': { severity: 'warning', unsafe: true, role: 'absence' },
  'nodes-silent': { severity: 'warning', unsafe: true, role: 'absence' },
  'nodes-leaving': { severity: 'info' },
  'nodes-drained': { severity: 'info' },
  'nodes-failed-over': { severity: 'info' },
  'rebalance-paused': { severity: 'info' },
  'moves-paused': { severity: 'info' },
  'moves-waiting': { severity: 'info' },
  'moves-need-node': { severity: 'warning' },
  'node-unsteady': { severity: 'info' },
  'node-waiting': { severity: 'warning' },
  'node-refusing': { severity: 'warning' },
  'node-stray': { severity: 'critical', unsafe: true },
  'node-duplicated': { severity: 'warning', unsafe: true },
  'links-cut': { severity: 'warning', unsafe: true },
  'disks-unwritable': { severity: 'warning' },
  'voters-unwritable': { severity: 'critical', unsafe: true },
  'voters-lost': { severity: 'critical', unsafe: true },
  'voters-tight': { severity: 'warning', unsafe: true, role: 'effect' },
  'group-displaced': { severity: 'warning' },
  'group-short': { severity: 'warning' },
  'partitions-too-few': { severity: 'info' },
  'min-in-sync-low': { severity: 'info' },
  'min-in-sync-high': { severity: 'info' },
  'feature-level': { severity: 'info' },
  'budgets-exceed-memory': { severity: 'warning' },
  'region-evicts-early': { severity: 'warning' },
  'holdings-uneven': { severity: 'warning' },
  'memory-uneven': { severity: 'info' },
  'replicas-differ': { severity: 'warning' },
  'replicas-repaired': { severity: 'warning' },
  'commands-refused': { severity: 'warning' },
  'config-differs': { severity: 'warning' },
} as const

export type FindingCode = keyof typeof KINDS

/** One finding, or none if `count` is 0. */
export function findingIfAny(
  code: FindingCode,
  count: number,
  cause: string,
  advice?: string,
  commands?: readonly string[],
): Finding[] {
  return count > 0 ? [{ ...KINDS[code], code, count, cause, advice, commands }] : []
}

/** The cause and the advice on one line. */
export function messageOf({ cause, advice }: Finding): string {
  return advice === undefined ? cause : `${cause}${cause.includes(':') ? ';' : ':'} ${advice}`
}

/** Sorts the items, the most severe first. */
export function sortedBySeverity<Item extends Pick<FindingKind, 'severity'>>(items: readonly Item[]): Item[] {
  return items.toSorted((a, b) => SEVERITIES.indexOf(a.severity) - SEVERITIES.indexOf(b.severity))
}

export function startCommand(nodeId: string): string {
  return `ringcache start --node ${shellWord(nodeId)}`
}
