<configuration>
  <appender name="stderr" class="ch.qos.logback.core.ConsoleAppender">
    <target>System.err</target>
    <encoder>
      <pattern>%level %logger{0}: %msg %ex{1}%n</pattern>
    </encoder>
  </appender>
  <logger name="kafka" level="error"/>
  <logger name="org.apache.kafka" level="error"/>
  <!-- These report the failures that the tests bring about. -->
  <logger name="org.springframework.kafka.listener" level="off"/>
  <logger name="org.springframework.boot.web.context.servlet" level="error"/>
  <root level="warn">
    <appender-ref ref="stderr"/>
  </root>
</configuration>
