<!-- The Cassandra server for tests and benchmarks. scripts/install-services.sh fetches it with its libraries. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>ringcache</groupId>
  <artifactId>cassandra-for-tests</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.cassandra</groupId>
      <artifactId>cassandra-all</artifactId>
      <version>5.0.9</version>
    </dependency>
  </dependencies>
</project>
