/** Runs a Vendure server as a child process, and wraps the calls of its Admin API that the test needs. */

import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { once } from 'node:events'

/** @param {{ database: string, nodes: string[], createsTables?: boolean }} options */
export async function startVendure({ database, nodes, createsTables = false }) {
  const env = { ...process.env, CACHE_NODES: nodes.join() }
  const child = fork('server.cjs', [database, createsTables ? 'create' : 'use'], { env, execArgv: [] })
  const ended = once(child, 'exit')
  const [port] = await Promise.race([once(child, 'message'), ended.then(() => assert.fail('Vendure ended'))])

  async function send(token, query) {
    const response = await fetch(`http://127.0.0.1:${port}/admin-api`, {
      method: 'POST',
      headers: { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${token}` }) },
      body: JSON.stringify({ query }),
    })
    return { ...(await response.json()), token: response.headers.get('vendure-auth-token') }
  }

  async function mutate(token, mutation) {
    const answer = await send(token, `mutation { result: ${mutation} }`)
    assert.equal(answer.errors, undefined)
    return { ...answer.data.result, token: answer.token }
  }

  return {
    mutate,
    /** Returns the token of a new session. */
    async logIn(name, password) {
      const result = await mutate(
        undefined,
        `login(username: "${name}", password: "${password}") { __typename }`,
      )
      assert.equal(result.__typename, 'CurrentUser')
      return result.token
    },
    /** Whether the session may list the products or the customers. */
    async mayList(token, what) {
      const { errors } = await send(token, `{ ${what} { totalItems } }`)
      if (errors !== undefined) assert.equal(errors[0].extensions.code, 'FORBIDDEN')
      return errors === undefined
    },
    async stop() {
      child.kill()
      await ended
    },
  }
}
