package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;
import org.springframework.transaction.support.TransactionTemplate;
import tenure.Name;
import tenure.Options;

/** A transaction on SQLite, while PostgreSQL's driver is on the classpath too. */
@ExtendWith(OutputCaptureExtension.class)
final class SqliteTest extends InShop {
  @Test
  void aJoinedCallLogsNoError(CapturedOutput log) {
    Name name = Name.of("placed", key);
    try (var source = new SingleConnectionDataSource("jdbc:sqlite::memory:", true)) {
      var transactions = new TransactionTemplate(new DataSourceTransactionManager(source));
      transactions.executeWithoutResult(status ->
          client.once(
              name,
              Options.defaults().join(true),
              lease -> new JdbcTemplate(source).execute("create table orders (id text)")));
    }
    assertThat(client.once(name, lease -> {}).replayed()).isTrue();
    assertThat(log.getAll()).doesNotContain("ClassCastException");
  }
}
