<?xml version="1.0" encoding="UTF-8"?>
<!-- The libraries that `cargo xtask planner-bench` needs for Kafka's assignor. Nothing is built with Maven here. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>quorate</groupId>
  <artifactId>planner-bench</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka-group-coordinator</artifactId>
      <version>4.4.0</version>
    </dependency>
  </dependencies>
</project>
