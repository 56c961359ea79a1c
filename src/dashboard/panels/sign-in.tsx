/** Asks for a token when the node has refused the page's requests. */

import type { JSX } from 'preact'
import { useRef } from 'preact/hooks'
import { changeToken, type Failure, hasToken } from '../api.ts'
import { Command, Panel } from '../parts/elements.tsx'

export function SignIn({ failure }: { failure: Failure }): JSX.Element {
  const field = useRef<HTMLInputElement>(null)
  const submit = (event: Event): void => {
    event.preventDefault()
    changeToken(field.current?.value.trim())
  }
  return (
    <form class="sign-in" onSubmit={submit}>
      <Panel title="This cluster needs a token">
        <p class="muted">
          Use a token with the permission <code>monitor</code>. You see only the keys that it may read. It is
          kept until you close this tab.
        </p>
        <div class="fields">
          <label class="grows">
            Token
            {/* The input has no `name`, so that no browser can put the token into a URL. */}
            <input ref={field} type="password" required pattern="\s*[!-~]+\s*" autocomplete="off" />
          </label>
          <button type="submit" class="primary">
            Sign in
          </button>
        </div>
        {(hasToken() || failure.code !== 'UNAUTHENTICATED') && (
          <p class="gap" role="alert">
            {failure.message}
          </p>
        )}
        <p class="muted">To create one:</p>
        <Command text="ringcache token create NAME --role ROLE" />
      </Panel>
    </form>
  )
}
