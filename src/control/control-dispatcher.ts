/**
 * Dispatches the messages on control streams: the requests of other nodes, and the replies to this node's requests.
 */

import type { TopologyConsensus } from '../consensus/topology-consensus.ts'
import type { TopologyLog } from '../consensus/topology-log.ts'
import { CacheError } from '../kernel/errors.ts'
import { decodeChanges } from '../topology/change-codec.ts'
import type { TopologyChange } from '../topology/changes.ts'
import { decodeTopology } from '../topology/codec.ts'
import type { ControlMessage } from '../wire/peers/control-frames.ts'
import type { Bootstrap, BootstrapEffect } from './bootstrap.ts'
import type { RecordClaims } from './claims/record-claims.ts'
import type { VoteChecks } from './claims/vote-checks.ts'
import type { CopyPositions } from './copy-positions.ts'
import type { ControlLink } from './links/control-link.ts'
import type { ControlLinks } from './links/control-links.ts'
import type { ControlSession } from './links/control-session.ts'
import type { NodeCalls } from './node-calls.ts'
import { asFetchReply, type TopologyFeed } from './topology-feed.ts'
import type { VoterRounds } from './voter-rounds.ts'

export interface ControlDispatcherPorts {
  readonly topologyLog: TopologyLog
  readonly consensus: TopologyConsensus
  readonly bootstrap: Bootstrap
  readonly feed: TopologyFeed
  readonly claims: RecordClaims
  readonly votes: VoteChecks
  readonly links: ControlLinks
  readonly voterRounds: VoterRounds
  readonly calls: NodeCalls
  readonly copyPositions: CopyPositions
  /** Called with the changes that another node proposes to this node as its coordinator. */
  decide(changes: readonly TopologyChange[]): void
  /** Carries out the next step of founding a cluster, if there is one. */
  perform(effect: BootstrapEffect | undefined): void
}

export class ControlDispatcher {
  readonly #ports: ControlDispatcherPorts

  constructor(ports: ControlDispatcherPorts) {
    this.#ports = ports
  }

  /**
   * Processes a message on a stream that this node opened.
   * @throws CacheError PROTOCOL_ERROR if it is not an answer
   */
  onReply(link: ControlLink, message: ControlMessage): void {
    const { topologyLog, consensus, bootstrap, feed, claims, votes, voterRounds, calls, perform } =
      this.#ports
    const { peer } = link
    if (peer === undefined) return
    switch (message.kind) {
      case 'vote': {
        const { vote } = message
        if (vote.kind === 'decided') {
          if (vote.epoch > topologyLog.epoch) feed.fetch(link)
        } else if (vote.kind === 'behind') {
          feed.sendMissed(vote.epoch, (missed) => link.send(missed))
          consensus.repeat(vote.voter)
        } else if (votes.admitsVote(peer, vote)) {
          consensus.vote(vote)
        }
        return
      }
      case 'contacted': {
        const { contacted } = message
        if (!votes.answersInOwnName(peer, contacted.voter)) return
        voterRounds.recordAnswer(contacted)
        claims.recordVoterEpoch(peer, contacted.epoch)
        claims.decide()
        if (contacted.epoch > topologyLog.epoch) feed.fetch(link)
        return
      }
      case 'fetched':
        feed.learn(message.slot, message.value, () => feed.fetch(link))
        return
      case 'fetchedRecord':
        feed.onRecord(peer, decodeTopology(message.topology))
        return
      case 'founded':
        perform(bootstrap.accepted(peer.nodeId, message.clusterId))
        return
      case 'called':
        calls.onReply(message, link)
        return
      default:
        throw new CacheError('PROTOCOL_ERROR', `expected a reply, got ${message.kind}`)
    }
  }

  /**
   * Processes a message on a stream that another node opened.
   * @throws CacheError PROTOCOL_ERROR if it is not a request
   */
  onRequest(session: ControlSession, message: ControlMessage): void {
    const { topologyLog, consensus, bootstrap, feed, votes, links, calls, copyPositions, decide } =
      this.#ports
    switch (message.kind) {
      case 'prepare':
      case 'accept':
        if (votes.admitsProposerMessage(session.peer, message))
          consensus.ask(message, (vote) => session.send({ kind: 'vote', vote }))
        return
      case 'contact':
        session.send({
          kind: 'contacted',
          contacted: {
            round: message.round,
            voter: consensus.voter,
            epoch: topologyLog.epoch,
            accepted: consensus.highestAccepted,
          },
        })
        return
      case 'propose':
        decide(decodeChanges(message.change))
        return
      case 'loadedPositions': {
        const { nodeId, incarnation } = session.peer
        copyPositions.recordReport(nodeId, incarnation, message.partitions)
        return
      }
      case 'call':
        calls.onRequest(message, (answer) => session.send(answer))
        return
      case 'decided':
        feed.learn(message.slot, message.value, () => {
          const link = links.to(session.peer.nodeId)
          if (link !== undefined) feed.fetch(link)
        })
        return
      case 'fetch':
        feed.sendMissed(message.epoch, (missed) => session.send(asFetchReply(missed)))
        return
      case 'record':
        feed.onRecord(session.peer, decodeTopology(message.topology))
        return
      case 'found': {
        const topology = decodeTopology(message.topology)
        if (bootstrap.acceptsProposal(topology))
          session.send({ kind: 'founded', clusterId: topology.clusterId })
        return
      }
      default:
        throw new CacheError('PROTOCOL_ERROR', `expected a request, got ${message.kind}`)
    }
  }
}
