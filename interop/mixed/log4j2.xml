<?xml version="1.0" encoding="UTF-8"?>
<!-- Keeps what explains a failure between nodes: elections, replication and the controller's decisions. -->
<Configuration status="WARN">
  <Appenders>
    <Console name="stdout" target="SYSTEM_OUT">
      <PatternLayout pattern="%d %p %m (%c{1})%n"/>
    </Console>
  </Appenders>
  <Loggers>
    <Root level="WARN">
      <AppenderRef ref="stdout"/>
    </Root>
    <Logger name="kafka.server" level="INFO"/>
    <Logger name="kafka.cluster" level="INFO"/>
    <Logger name="org.apache.kafka.controller" level="INFO"/>
    <Logger name="org.apache.kafka.raft" level="INFO"/>
  </Loggers>
</Configuration>
