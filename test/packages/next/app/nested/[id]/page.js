import { outer } from '../../../data.js'

export const generateStaticParams = () => [{ id: 'built' }]

export default async function Page({ params }) {
  return <output>{await outer((await params).id)}</output>
}
