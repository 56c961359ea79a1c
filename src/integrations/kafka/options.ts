/** The options of `kafka`. These types do not refer to the Kafka client, because it is an optional dependency. */

export interface KafkaOptions {
  /** The bootstrap brokers of the Kafka cluster, as `host:port`. One reachable broker is enough. */
  readonly brokers: readonly string[]
  /**
   * The name of the topic, which must exist, accept messages of 1 MB and not be compacted. One topic can serve all
   * regions and sites.
   */
  readonly topic: string
  /** Enables TLS. With `true`, the client trusts the system's certificate authorities. */
  readonly tls?: boolean | KafkaTls
  readonly sasl?: KafkaSasl
}

/** The options that are passed to `tls.connect`. Certificates and keys are PEM data, not file names. */
export interface KafkaTls {
  readonly ca?: string | Buffer
  readonly cert?: string | Buffer
  readonly key?: string | Buffer
  readonly passphrase?: string
  readonly servername?: string
}

/** The SASL credentials. A credential that is given as a function is evaluated at each login, so it can change. */
export type KafkaSasl =
  | {
      readonly mechanism: 'PLAIN' | 'SCRAM-SHA-256' | 'SCRAM-SHA-512'
      readonly username: string | (() => string | Promise<string>)
      readonly password: string | (() => string | Promise<string>)
    }
  | { readonly mechanism: 'OAUTHBEARER'; readonly token: string | (() => string | Promise<string>) }
