/** Lists the keys of a region that begin with a prefix or match a pattern, page by page. */

import type { JSX } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { percentText } from '../../kernel/text/figures.ts'
import type { KeyMessage } from '../../wire/services/admin-inspection.ts'
import { KEYS_PER_PAGE, type ListedKeys, type Overview } from '../../wire/services/dashboard.ts'
import { LONG_TIMEOUT_MS, type Polled, request } from '../api.ts'
import { Panel } from '../parts/elements.tsx'
import { KeyForm, type TypedKey } from '../parts/key-form.tsx'

interface Page extends Polled<ListedKeys> {
  readonly search?: TypedKey
  readonly isSearching?: boolean
}

/**
 * Renders the search form and one page of matching keys.
 * @param link renders a key as a link that opens the key in the inspector
 */
export function KeyList(props: {
  regions: Overview['regions']
  link: (row: KeyMessage) => JSX.Element
}): JSX.Element {
  const { regions, link } = props
  const [typed, setTyped] = useState<TypedKey>({ region: regions[0]?.name ?? '', key: '' })
  const [{ search, data, failure, isSearching }, setPage] = useState<Page>({})
  const newest = useRef(0)
  useEffect(() => () => void newest.current++, [])
  /** Loads one page of keys. A page may take several requests, because a node limits the search time per request. */
  const fill = async (search: TypedKey, cursor: string | undefined): Promise<void> => {
    const number = ++newest.current
    let keys: readonly string[] = []
    while (cursor !== undefined) {
      const query = Object.entries({ region: search.region, prefix: search.key, cursor })
      const answer: Polled<ListedKeys> = await request('keys', query, LONG_TIMEOUT_MS)
      if (number !== newest.current) return
      if (answer.data === undefined) return setPage(answer)
      const { next } = answer.data
      keys = [...keys, ...answer.data.keys].sort()
      cursor = keys.length < KEYS_PER_PAGE ? next?.cursor : undefined
      setPage({ search, data: { keys, next }, isSearching: cursor !== undefined })
    }
  }
  const list = (search: TypedKey, cursor = ''): void => void fill(search, cursor)
  return (
    <Panel title="Find keys" aside="Those that you may read">
      <KeyForm
        regions={regions}
        label="Prefix or pattern"
        action="List"
        value={typed}
        onChange={setTyped}
        onSubmit={list}
      />
      {failure && (
        <p class="gap" role="alert">
          {failure.message}
        </p>
      )}
      {search && data && (
        <>
          <ul class="listed">
            {data.keys.map((key) => (
              <li key={key}>{link({ region: search.region, key, hidden: false })}</li>
            ))}
          </ul>
          <p class="muted" aria-live="polite">
            {data.keys.length} {data.keys.length === 1 ? 'key' : 'keys'} on this page.{' '}
            {data.next ? `${percentText(data.next.share)} of the region is searched. ` : 'There are no more.'}
            {data.next && !isSearching && (
              <button type="button" onClick={() => list(search, data.next?.cursor)}>
                Next page
              </button>
            )}
          </p>
        </>
      )}
    </Panel>
  )
}
