<?xml version="1.0" encoding="UTF-8"?>
<!-- Logs to stderr in the layout of a slot's own lines. -->
<Configuration status="error" shutdownHook="disable">
  <Appenders>
    <Console name="stderr" target="SYSTEM_ERR">
      <PatternLayout pattern="%d{yyyy-MM-dd'T'HH:mm:ss.SSS'Z'}{UTC} %5p %t %c{1}: %m%n%ex"/>
    </Console>
  </Appenders>
  <Loggers>
    <!-- These describe an upload that does not happen, and print a generated password. -->
    <Logger name="org.apache.storm.StormSubmitter" level="warn"/>
    <Logger name="org.apache.storm.security.auth" level="warn"/>
    <Logger name="org.apache.storm.validation" level="warn"/>
    <Root level="${sys:squall.log.level:-info}">
      <AppenderRef ref="stderr"/>
    </Root>
  </Loggers>
</Configuration>
