import { unstable_cache } from 'next/cache'
import { load } from '../../data.js'

export async function GET(request) {
  const name = request.nextUrl.searchParams.get('name')
  return new Response(`<output>${await unstable_cache(load, [], { tags: [name] })(name)}</output>`)
}
