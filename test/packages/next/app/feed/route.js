import { cached } from '../../data.js'

export async function GET() {
  return new Response(`<output>${await cached('feed')}</output>`)
}
