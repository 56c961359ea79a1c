/** Shows whether the cluster is healthy and, if it is not, what the operator should do. */

import type { JSX } from 'preact'
import { escapeControlCharacters } from '../../kernel/text/one-line.ts'
import type { Overview, Problem } from '../../wire/services/dashboard.ts'
import type { Failure } from '../api.ts'
import { Badge, Command, type Tone } from '../parts/elements.tsx'

const WORDS = { good: 'Healthy', info: 'Note', warning: 'Needs attention', critical: 'Critical' } as const

export function verdictOf(overview?: Overview, failure?: Failure): { tone: Tone; word: string } {
  if (failure) return { tone: 'critical', word: 'Unknown' }
  if (overview === undefined) return { tone: 'info', word: 'Connecting' }
  const worst = overview.problems[0]?.severity ?? 'info'
  const tone = worst === 'info' ? 'good' : worst
  return { tone, word: WORDS[tone] }
}

export function Health(props: { overview: Overview | undefined; failure: Failure | undefined }): JSX.Element {
  const { overview, failure } = props
  const { tone } = verdictOf(overview, failure)
  const problems = failure ? [unanswered(overview, failure)] : (overview?.problems ?? [])
  const others = overview?.nodes.filter((node) => node.url && node.nodeId !== overview.status.nodeId) ?? []
  return (
    <section class={`panel health ${tone}`} aria-label="Health">
      {tone === 'good' && overview && (
        <div class="problem">
          <div>
            <h2>The cluster is healthy</h2>
            <p>
              {overview.status.nodesUp} of {overview.status.nodes} nodes are up.{' '}
              {overview.status.safe && 'Every partition has all its copies, and any one node may stop.'}
            </p>
          </div>
        </div>
      )}
      {problems.map(({ severity, title, advice, commands }, at) => (
        <div class="problem" key={at}>
          <div>
            <h2>
              {escapeControlCharacters(title)}{' '}
              {severity !== tone && <Badge tone={severity}>{WORDS[severity]}</Badge>}
            </h2>
            <p>{escapeControlCharacters(advice)}</p>
          </div>
          <div class="commands">
            {commands.map((text) => (
              <Command key={text} text={text} />
            ))}
            {failure &&
              others.map(({ nodeId, url = '' }) => (
                <a key={nodeId} href={url}>
                  Open the dashboard of {nodeId}
                </a>
              ))}
          </div>
        </div>
      ))}
    </section>
  )
}

function unanswered(overview: Overview | undefined, { status, message }: Failure): Problem {
  const node = overview?.status.nodeId ?? 'This node'
  const cause = status === 0 ? 'It is down or stalled, or the network is broken.' : message
  const age = overview ? ` The figures below are from ${new Date(overview.nowMs).toLocaleTimeString()}.` : ''
  return {
    severity: 'critical',
    title: `${node} ${status === 0 ? 'does not answer' : 'cannot report'}, so the state of the cluster is unknown`,
    advice: `${cause}${age}`,
    commands: ['ringcache status'],
  }
}
