export const getStaticPaths = () => ({ paths: [], fallback: 'blocking' })

export async function getStaticProps({ params }) {
  const response = await fetch(`${process.env.ORIGIN}/${params.id}`)
  return { props: { value: await response.text() }, revalidate: 1 }
}

export default function Page({ value }) {
  return <output>{value}</output>
}
