package queues;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.net.URLEncoder;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import tenure.Lease;
import tools.jackson.databind.json.JsonMapper;

/** Stands for the user's code. It reports each step to the test's oracle, which can hold it up. */
final class Orders {
  private static final JsonMapper JSON = new JsonMapper();
  private static Connection database;

  private Orders() {}

  static Order parse(byte[] body) throws IOException {
    Order order = JSON.readValue(body, Order.class);
    ask("delivered", order.id());
    return order;
  }

  /** {@code lease} is null in the twin. */
  static void pack(Order order, Lease lease) throws IOException, SQLException {
    String instruction = ask("began", order.id());
    if (instruction.equals("throw")) {
      throw new IllegalStateException("order " + order.id() + " cannot be packed");
    }
    if (instruction.equals("write") && lease == null) {
      insert(database(), order);
    } else if (instruction.equals("write")) {
      lease.transaction(database(), Integer.class, connection -> insert(connection, order));
    }
    ask("written", order.id());
  }

  static String ask(String step, String id) throws IOException {
    String path = "/" + step + "/" + URLEncoder.encode(id, UTF_8).replace("+", "%20");
    try (InputStream response = URI.create(System.getenv("ORACLE") + path).toURL().openStream()) {
      return new String(response.readAllBytes(), UTF_8).strip();
    }
  }

  private static int insert(Connection connection, Order order) throws SQLException {
    try (PreparedStatement insert = connection.prepareStatement("INSERT INTO packed VALUES (?)")) {
      insert.setString(1, order.id());
      return insert.executeUpdate();
    }
  }

  private static synchronized Connection database() throws SQLException {
    if (database == null) {
      String port = System.getenv("TENURE_TEST_POSTGRESQL_PORT");
      database =
          DriverManager.getConnection(
              "jdbc:postgresql://127.0.0.1:" + port + "/tenure?user=tenure");
    }
    return database;
  }
}
