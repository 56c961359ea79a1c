export default function Layout({ children }) {
  return (
    <html lang="en">
      <body data-release={process.env.RELEASE}>{children}</body>
    </html>
  )
}
