/**
 * Compares the digests of replicas. A digest summarizes a partition's entries in 64 buckets of key hashes, with 64 bits
 * per bucket. If replicas disagree, each replica's content counts as its vote, and the majority is taken to be right.
 */

/** Buckets that differ, as a bit mask in two words. */
export function differingBuckets(a: Uint32Array, b: Uint32Array): { low: number; high: number } {
  let low = 0
  let high = 0
  for (let bucket = 0; bucket < 64; bucket++) {
    if (a[2 * bucket] === b[2 * bucket] && a[2 * bucket + 1] === b[2 * bucket + 1]) continue
    if (bucket < 32) low |= 1 << bucket
    else high |= 1 << (bucket - 32)
  }
  return { low: low >>> 0, high: high >>> 0 }
}

/** Combines all buckets of a digest into one 64-bit value, in two words. */
export function foldDigest(digest: Uint32Array): { low: number; high: number } {
  let low = 0
  let high = 0
  for (let i = 0; i < digest.length; i += 2) {
    low ^= digest[i] as number
    high ^= digest[i + 1] as number
  }
  return { low: low >>> 0, high: high >>> 0 }
}

/**
 * The voters whose vote is not the most frequent. In a tie the earliest vote wins, so the primary's must come first.
 */
export function findOutvoted<Voter>(votes: ReadonlyMap<Voter, string>): Voter[] {
  const allVotes = [...votes.values()]
  const count = (vote: string): number => allVotes.filter((other) => other === vote).length
  const winner = allVotes.reduce((best, vote) => (count(vote) > count(best) ? vote : best))
  return [...votes].flatMap(([voter, vote]) => (vote === winner ? [] : [voter]))
}

/** The voters whose data may be wrong: the outvoted voters, or all voters if no vote has a majority. */
export function findSuspects<Voter>(votes: ReadonlyMap<Voter, string>): Voter[] {
  const losers = findOutvoted(votes)
  return 2 * losers.length < votes.size ? losers : [...votes.keys()]
}
