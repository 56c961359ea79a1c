/** The HTTP requests that visitors and editors send to a Next.js instance. */

import assert from 'node:assert/strict'

export async function post(instance, path, body, headers = {}) {
  const response = await fetch(instance.url + path, { method: 'POST', body, headers })
  const text = await response.text()
  assert.equal(response.status, 200, instance.output)
  return text
}

/** Asks the instance to revalidate tags or a path. Next.js may respond before the invalidation has taken effect. */
export const revalidate = (instance, what) => post(instance, '/revalidate', JSON.stringify(what))

/** Makes the instance call `res.revalidate` for the path. */
export const renew = (instance, path) => post(instance, `/api/renew?path=${path}`)

/** Submits the form of a server action, as a browser without JavaScript does. */
export async function updateTag(instance, tag) {
  const form = await (await fetch(`${instance.url}/edit`)).text()
  const body = new FormData()
  body.set(/name="(\$ACTION_ID_\w+)"/.exec(form)[1], '')
  body.set('tag', tag)
  await post(instance, '/edit', body, { origin: instance.url })
}
