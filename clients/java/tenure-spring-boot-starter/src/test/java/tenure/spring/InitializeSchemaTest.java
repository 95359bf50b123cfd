package tenure.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import java.sql.Connection;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.env.YamlPropertySourceLoader;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.core.io.ByteArrayResource;
import org.springframework.core.io.ClassPathResource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import tenure.Codec;
import tenure.Name;
import tenure.ReceiptOptions;
import tenure.Receipts;
import tenure.spring.autoconfigure.TenureAutoConfiguration;

/** Needs the servers of tests/databases/run. */
@ExtendWith(OutputCaptureExtension.class)
@Timeout(120)
final class InitializeSchemaTest {
  /** The manual's setting. */
  private static final String SETTING =
      """
      tenure:
        initialize-schema: always
      """;

  private final String schema = "tenure_" + UUID.randomUUID().toString().replace("-", "");
  private final ReceiptOptions inSchema = ReceiptOptions.defaults().schema(schema);
  private final ApplicationContextRunner plain =
      new ApplicationContextRunner()
          .withConfiguration(AutoConfigurations.of(TenureAutoConfiguration.class))
          .withPropertyValues(
              "tenure.endpoints=" + InShop.CLUSTER.endpoints().get(0),
              "tenure.receipt-schema=" + schema);

  private static DataSource database(String dialect) {
    String port =
        System.getenv(
            dialect.equals("mariadb") ? "TENURE_TEST_MYSQL_PORT" : "TENURE_TEST_POSTGRESQL_PORT");
    return new DriverManagerDataSource(
        "jdbc:" + dialect + "://127.0.0.1:" + port + "/tenure?user=tenure&sslMode=disable");
  }

  private ApplicationContextRunner initializing(DataSource database) throws Exception {
    var setting =
        new YamlPropertySourceLoader()
            .load("manual", new ByteArrayResource(SETTING.getBytes(UTF_8)))
            .get(0);
    return plain
        .withInitializer(context -> context.getEnvironment().getPropertySources().addLast(setting))
        .withBean(JdbcTransactionManager.class, () -> new JdbcTransactionManager(database));
  }

  private static void start(ApplicationContextRunner application) {
    application.run(context -> assertThat(context).hasNotFailed());
  }

  @ParameterizedTest
  @ValueSource(strings = {"postgresql", "mariadb"})
  void theTableIsCreatedOnlyOnRequest(String dialect, CapturedOutput log) throws Exception {
    DataSource database = database(dialect);
    var db = new JdbcTemplate(database);
    db.execute("create schema " + schema);
    start(plain.withBean(JdbcTransactionManager.class, () -> new JdbcTransactionManager(database)));
    String tables = "select table_name from information_schema.tables where table_schema = ?";
    assertThat(db.queryForList(tables, String.class, schema)).isEmpty();

    var application = initializing(database);
    start(application);
    Name name = Name.of("orders", 1);
    Codec<String> codec = Codec.json(String.class);
    Receipts.transaction(
        database,
        name,
        null,
        codec,
        inSchema,
        connection -> {
          // Another instance starts during this transaction, and must not wait for it.
          CompletableFuture.runAsync(() -> start(application)).get();
          return "first";
        });
    String replay = Receipts.transaction(database, name, null, codec, inSchema, it -> "second");
    assertThat(replay).isEqualTo("first");
    assertThat(log).doesNotContain("ignored");
  }

  @Test
  void anInstanceThatLosesTheRaceStillStarts() throws Exception {
    DataSource database = database("postgresql");
    var db = new JdbcTemplate(database);
    db.execute("create schema " + schema);
    var application = initializing(database);
    try (Connection winner = database.getConnection()) {
      winner.setAutoCommit(false);
      winner.createStatement().execute(Receipts.schema("postgresql", inSchema));
      var loser = CompletableFuture.runAsync(() -> start(application));
      String blocked =
          "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and query like ?";
      await()
          .atMost(Duration.ofMinutes(1))
          .until(() -> db.queryForObject(blocked, Integer.class, "%" + schema + "%") == 1);
      winner.commit();
      loser.get();
    }
  }

  @Test
  void testsOnH2OrWithoutADatabaseStillStart(CapturedOutput log) throws Exception {
    start(initializing(new DriverManagerDataSource("jdbc:h2:mem:")));
    start(plain.withPropertyValues("tenure.initialize-schema=always"));
    assertThat(log)
        .contains("initialize-schema is ignored", "not H2", "no primary transaction manager");
  }

  @Test
  void aFailureOrAnUnknownModeStopsTheStart() throws Exception {
    initializing(database("postgresql"))
        .run(context -> assertThat(context).getFailure().hasMessageContaining("could not create"));
    plain
        .withPropertyValues("tenure.initialize-schema=sometimes")
        .run(context ->
            assertThat(context).getFailure().hasStackTraceContaining("tenure.initialize-schema"));
  }

  @ParameterizedTest
  @ValueSource(strings = {"postgresql", "mysql"})
  void theJarHasTheStatements(String dialect) throws Exception {
    var file = new ClassPathResource("tenure/schema-" + dialect + ".sql");
    assertThat(file.getContentAsString(UTF_8)).isEqualTo(Receipts.schema(dialect));
  }
}
