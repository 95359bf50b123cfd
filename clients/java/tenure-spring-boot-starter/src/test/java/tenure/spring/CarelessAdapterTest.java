package tenure.spring;

import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.sql.SQLException;
import java.util.List;
import java.util.Optional;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import tenure.ReceiptAdapter;
import tenure.ReceiptContract;
import tenure.Receipts;
import tenure.internal.sql.JdbcAdapter;
import tenure.internal.sql.Transaction;

/** On MariaDB, where a deadlock ends a transaction. It needs the servers of tests/databases/run. */
@Timeout(120)
final class CarelessAdapterTest {
  private final DataSource database =
      new DriverManagerDataSource(
          "jdbc:mariadb://127.0.0.1:"
              + System.getenv("TENURE_TEST_MYSQL_PORT")
              + "/tenure?sslMode=disable",
          "tenure",
          "");

  @Test
  void anAdapterThatCommitsAfterADeadlockFailsTheContract() throws SQLException {
    new JdbcTemplate(database).execute(Receipts.schema("mariadb"));
    ReceiptContract.verify(JdbcAdapter.of(database, Transaction.DEFAULT_ISOLATION));
    assertThatThrownBy(() -> ReceiptContract.verify(new CarelessAdapter()))
        .hasMessageContaining("the case \"ended transaction\" failed", "setRollbackOnly");
  }

  /** Nests in the open transaction, and always commits its outermost transaction. */
  private final class CarelessAdapter implements ReceiptAdapter<JdbcAdapter.Handle> {
    private final JdbcAdapter jdbc = JdbcAdapter.of(database, Transaction.DEFAULT_ISOLATION);
    private final ThreadLocal<JdbcAdapter.Handle> outermost = new ThreadLocal<>();

    @Override
    public String dialect(JdbcAdapter.Handle handle) {
      return "mariadb";
    }

    @Override
    public void transaction(Consumer<JdbcAdapter.Handle> work) throws SQLException {
      if (outermost.get() != null) {
        work.accept(new JdbcAdapter.Handle(outermost.get().connection(), null));
        return;
      }
      try {
        jdbc.transaction(((Consumer<JdbcAdapter.Handle>) outermost::set).andThen(work));
      } finally {
        outermost.remove();
      }
    }

    @Override
    public List<Object[]> query(JdbcAdapter.Handle handle, String sql, String... values)
        throws SQLException {
      return jdbc.query(handle, sql, values);
    }

    @Override
    public Optional<Outer<JdbcAdapter.Handle>> join(JdbcAdapter.Handle handle) {
      return handle.transaction() == null ? Optional.of((check, report) -> {}) : Optional.empty();
    }
  }
}
