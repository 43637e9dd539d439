<!-- Lists the jars of one part of Storm. The caller sets `part`. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>squall</groupId>
  <artifactId>storm-bench</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency><groupId>org.apache.storm</groupId><artifactId>storm-${part}</artifactId><version>2.8.3</version></dependency>
  </dependencies>
</project>
