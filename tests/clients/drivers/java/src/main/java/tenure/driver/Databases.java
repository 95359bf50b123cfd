package tenure.driver;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Map;
import java.util.function.Function;
import javax.sql.DataSource;
import org.mariadb.jdbc.MariaDbDataSource;
import org.postgresql.ds.PGSimpleDataSource;
import tenure.Lease;
import tenure.ReceiptOptions;
import tenure.Receipts;
import tenure.TransactionBody;
import tools.jackson.databind.JsonNode;

/** The receipts of an action or a handler. The servlet driver uses this too. */
public final class Databases {
  static {
    // It would write to standard output.
    System.setProperty("mariadb.logging.disable", "true");
  }

  private Databases() {}

  /**
   * Runs the transactions that {@code opening} and the lines after it ask for, and returns the
   * first other line. {@code gate} reports its fields, and waits for the next line.
   */
  public static JsonNode transact(
      JsonNode opening, Lease lease, Function<Map<String, Object>, JsonNode> gate)
      throws Exception {
    JsonNode how = opening;
    while (how.path("then").asString("").equals("transaction")) {
      Step step = new Step(how);
      Map<String, Object> outcome;
      try {
        outcome = Map.of("in", "action", "value", Values.write("json", call(step, lease, gate)));
      } catch (Exception error) {
        if (!step.is("catch")) {
          throw error;
        }
        outcome = Map.of("in", "action", "caught", true);
      }
      how = gate.apply(outcome);
    }
    return how;
  }

  private static Object call(Step step, Lease lease, Function<Map<String, Object>, JsonNode> gate)
      throws Exception {
    ReceiptOptions options = ReceiptOptions.defaults().step(step.text("step"));
    options = step.duration("wait_ms").map(options::waitUpTo).orElse(options);
    TransactionBody<Object, Exception> body =
        connection -> {
          execute(connection, step.text("sql"));
          Step how = new Step(gate.apply(Map.of("in", "body")));
          if (how.text("then").equals("throw")) {
            throw new Gates.Thrown();
          }
          return Values.read("json", how.text("value"));
        };
    if (!step.is("begun")) {
      return lease.transaction(source(step), step.codec(), options, body);
    }
    try (Connection connection = source(step).getConnection()) {
      execute(connection, "BEGIN");
      return lease.transaction(connection, step.codec(), options, body);
    }
  }

  static long sweep(Step step) throws SQLException {
    return Receipts.sweep(
        source(step),
        step.duration("older_than_ms").orElseThrow(),
        step.line.path("batch").asInt());
  }

  private static void execute(Connection connection, String sql) throws SQLException {
    try (Statement statement = connection.createStatement()) {
      statement.execute(sql);
    }
  }

  private static DataSource source(Step step) throws SQLException {
    Step database = new Step(step.line.path("database"));
    String address =
        "//127.0.0.1:%s/%s?user=%s"
            .formatted(database.text("port"), database.text("name"), database.text("user"));
    if (database.text("dialect").equals("mysql")) {
      return new MariaDbDataSource("jdbc:mariadb:" + address + "&sslMode=disable");
    }
    PGSimpleDataSource source = new PGSimpleDataSource();
    source.setURL("jdbc:postgresql:" + address + "&sslmode=disable");
    return source;
  }
}
