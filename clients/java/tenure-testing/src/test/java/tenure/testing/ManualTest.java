package tenure.testing;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.lang.reflect.Method;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.sql.DataSource;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.postgresql.ds.PGSimpleDataSource;
import tenure.Tenure;

/** Compiles and runs each example of the manual's page. A comment says what it prints. */
@Timeout(300)
@ExtendWith(TenureExtension.class)
class ManualTest {
  private static final Pattern BLOCK = Pattern.compile("(?s)```java\n(.*?)```");
  private static final Pattern PRINTS = Pattern.compile("// prints: (.*)");
  private static final Pattern CLASS = Pattern.compile("public class (\\w+)");
  private static final String AROUND =
      """
      import java.math.*; import java.sql.*;
      import java.time.*;
      import java.util.*;
      import java.util.concurrent.*;
      import java.util.function.*;
      import tenure.*; import tools.jackson.core.type.TypeReference;
      public class Snippet%d {
        public static void run(Tenure tenure, javax.sql.DataSource pool) throws Exception { %s }
      }
      """;

  @Test
  void theSnippetsRun(TestCluster cluster, Tenure tenure, @TempDir Path folder) throws Exception {
    String page =
        Files.readString(Path.of("../../../docs/use/java.md"))
            .replace("localhost:7601", cluster.endpoints().get(0));
    String linked = Files.readString(Path.of("../tenure-client/examples/Batches.java"));
    page += "```java\n" + linked + "```";
    Map<String, String> sources = new LinkedHashMap<>();
    List<String> arguments = new ArrayList<>(List.of("-proc:none", "-d", folder.toString()));
    for (Matcher block = BLOCK.matcher(page); block.find(); ) {
      String code =
          CLASS.matcher(block.group(1)).find()
              ? block.group(1)
              : AROUND.formatted(sources.size(), block.group(1));
      String name = CLASS.matcher(code).results().findFirst().orElseThrow().group(1);
      sources.put(name, code);
      arguments.add(Files.writeString(folder.resolve(name + ".java"), code).toString());
    }
    assertThat(sources).hasSizeGreaterThan(5);
    assertThat(
            ToolProvider.getSystemJavaCompiler()
                .run(null, null, null, arguments.toArray(String[]::new)))
        .isZero();
    try (URLClassLoader loader =
        new URLClassLoader(new URL[] {folder.toUri().toURL()}, getClass().getClassLoader())) {
      for (Map.Entry<String, String> source : sources.entrySet()) {
        assertThat(run(loader.loadClass(source.getKey()), cluster, tenure))
            .as(source.getValue())
            .isEqualTo(
                PRINTS.matcher(source.getValue()).results().map(line -> line.group(1)).toList());
      }
    }
  }

  private static List<String> run(Class<?> snippet, TestCluster cluster, Tenure tenure)
      throws ReflectiveOperationException {
    Method method =
        Stream.of(snippet.getMethods())
            .filter(one -> one.getDeclaringClass() == snippet)
            .findFirst()
            .orElseThrow();
    Map<Class<?>, Object> values =
        Map.of(
            String[].class,
            new String[0],
            TestCluster.class,
            cluster,
            Tenure.class,
            tenure,
            DataSource.class,
            database());
    ByteArrayOutputStream printed = new ByteArrayOutputStream();
    PrintStream before = System.out;
    System.setOut(new PrintStream(printed, true, UTF_8));
    try {
      method.invoke(
          snippet.getConstructor().newInstance(),
          Stream.of(method.getParameterTypes()).map(values::get).toArray());
    } finally {
      System.setOut(before);
    }
    return printed.toString(UTF_8).lines().toList();
  }

  private static DataSource database() {
    String port = System.getenv("TENURE_TEST_POSTGRESQL_PORT");
    assertThat(port).as("run Maven under tests/databases/run").isNotNull();
    PGSimpleDataSource database = new PGSimpleDataSource();
    database.setURL("jdbc:postgresql://127.0.0.1:" + port + "/tenure?user=tenure");
    return database;
  }
}
