/**
 * Renders the dashboard page: a header with the cluster's health, and the selected view. src/node/dashboard serves the
 * data.
 */

import { type JSX, render } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import type { Overview } from '../wire/services/dashboard.ts'
import { changeToken, hasToken, isRefusal, request, usePoll } from './api.ts'
import { Clients, Events, SlowCalls } from './panels/activity.tsx'
import { Advice } from './panels/advice.tsx'
import { Backups } from './panels/backups.tsx'
import { Groups } from './panels/groups.tsx'
import { Health, verdictOf } from './panels/health.tsx'
import { Keys } from './panels/keys.tsx'
import { Nodes } from './panels/nodes.tsx'
import { Ring } from './panels/ring.tsx'
import { SignIn } from './panels/sign-in.tsx'
import { Sites } from './panels/sites.tsx'
import { Totals, Traffic } from './panels/traffic.tsx'
import { Badge } from './parts/elements.tsx'

const OVERVIEW_MS = 1_000
const THEME = 'ringcache.theme'

const VIEWS: Readonly<Record<string, [string, (props: { overview: Overview }) => JSX.Element]>> = {
  '#overview': ['Overview', Cluster],
  '#keys': ['Keys', Keys],
  '#slow': ['Slow calls', SlowCalls],
  '#clients': ['Clients', Clients],
  '#events': ['Events', Events],
  '#backups': ['Backups', Backups],
}

function Cluster({ overview }: { overview: Overview }): JSX.Element {
  return (
    <>
      <Totals overview={overview} />
      <div class="cluster">
        <Ring overview={overview} />
        <Nodes overview={overview} />
      </div>
      <Sites overview={overview} />
      <Traffic overview={overview} />
      <Groups overview={overview} />
      <Advice />
    </>
  )
}

function App(): JSX.Element {
  const { data: overview, failure } = usePoll(() => request('overview'), OVERVIEW_MS)
  const [hash, setHash] = useState(location.hash)
  useEffect(() => addEventListener('hashchange', () => setHash(location.hash)), [])
  const current = hash in VIEWS ? hash : '#overview'
  const View = VIEWS[current]?.[1] ?? Cluster
  const isLocked = isRefusal(failure)
  const verdict = verdictOf(overview, failure)
  const name = overview?.status.clusterName ?? 'ringcache'
  document.title = `${isLocked ? 'Sign in' : verdict.word} · ${name}`
  return (
    <>
      <header>
        <h1>
          <img src="dashboard/icon.svg" alt="" />
          {name}
        </h1>
        {!isLocked && (
          <>
            <span role="status">
              <Badge tone={verdict.tone}>{verdict.word}</Badge>
            </span>
            <nav aria-label="Views">
              {Object.entries(VIEWS).map(([href, [title]]) => (
                <a key={href} href={href} aria-current={href === current ? 'page' : undefined}>
                  {title}
                </a>
              ))}
            </nav>
          </>
        )}
        <div class="tools">
          {overview && <span class="muted wide">Served by {overview.status.nodeId}</span>}
          <button type="button" onClick={switchTheme} title="Switch between light and dark">
            Theme
          </button>
          {hasToken() && (
            <button type="button" onClick={() => changeToken(undefined)}>
              Sign out
            </button>
          )}
        </div>
      </header>
      <main>
        {failure && isLocked && <SignIn failure={failure} />}
        {!isLocked && (current === '#overview' || failure) && (
          <Health overview={overview} failure={failure} />
        )}
        {!isLocked && overview && (
          <div class={failure ? 'view outdated' : 'view'}>
            <View overview={overview} />
          </div>
        )}
      </main>
    </>
  )
}

function switchTheme(): void {
  const theme = document.documentElement.dataset['theme'] === 'dark' ? 'light' : 'dark'
  // If the user switches back to the system's theme, forget the choice so that the page follows the system again.
  if (theme === systemTheme()) localStorage.removeItem(THEME)
  else localStorage.setItem(THEME, theme)
  applyTheme()
}

function systemTheme(): string {
  return prefersDark.matches ? 'dark' : 'light'
}

function applyTheme(): void {
  document.documentElement.dataset['theme'] = localStorage.getItem(THEME) ?? systemTheme()
}

const prefersDark: MediaQueryList = matchMedia('(prefers-color-scheme: dark)')
prefersDark.addEventListener('change', applyTheme)
applyTheme()
render(<App />, document.body)
