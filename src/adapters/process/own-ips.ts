import { isIP } from 'node:net'
import { networkInterfaces } from 'node:os'
import { parseAddress } from '../../kernel/address.ts'

/**
 * Returns the IP addresses at which other machines can dial this node on its advertised port (membership/peer-ips.ts).
 * The list is empty if the node advertises an IP address anyway, or if its port is mapped.
 */
export function ownIps(address: string, listen: string): string[] {
  const [advertised, own] = [parseAddress(address), parseAddress(listen)]
  if (advertised === undefined || own?.port !== advertised.port || isIP(advertised.host) !== 0) return []
  const listensAt = (ip: string): boolean =>
    own.host === '::' || own.host === ip || (own.host === '0.0.0.0' && isIP(ip) === 4)
  try {
    const interfaces = Object.values(networkInterfaces()).flatMap((addresses) => addresses ?? [])
    return interfaces.flatMap(({ address: ip, internal }) => (!internal && listensAt(ip) ? ip : []))
  } catch {
    // A sandbox may forbid listing the interfaces. Peers then wait for DNS.
    return []
  }
}
