import { Suspense } from 'react'
import { cached } from '../../data.js'

async function Value({ searchParams }) {
  return <output>{await cached((await searchParams).name)}</output>
}

/** A dynamic page that calls the same cached function as the static pages. */
export default function Page({ searchParams }) {
  return (
    <Suspense>
      <Value searchParams={searchParams} />
    </Suspense>
  )
}
