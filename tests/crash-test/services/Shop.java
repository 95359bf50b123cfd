import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;

/**
 * A service without Tenure, on one connection. From its sixth request on, pgjdbc sends only the
 * names of its statements.
 */
final class Shop {
  private static Connection db;

  private Shop() {}

  public static void main(String[] arguments) throws IOException {
    int port = Integer.parseInt(System.getenv("PORT"));
    var server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
    server.createContext("/orders", Shop::handle);
    server.start();
  }

  private static void handle(HttpExchange exchange) throws IOException {
    try (exchange) {
      exchange.sendResponseHeaders(create(exchange.getRequestURI().getQuery()), -1);
    }
  }

  private static int create(String order) {
    try {
      if (db == null || db.isClosed()) {
        db = DriverManager.getConnection(System.getenv("JDBC_URL"));
        db.setAutoCommit(false);
      }
      if (update("INSERT INTO claims VALUES (?) ON CONFLICT DO NOTHING", order) > 0) {
        update("INSERT INTO orders (id) VALUES (?)", order);
      }
      db.commit();
      return 201;
    } catch (SQLException error) {
      error.printStackTrace();
      return 500;
    }
  }

  private static int update(String sql, String order) throws SQLException {
    try (var statement = db.prepareStatement(sql)) {
      statement.setString(1, order);
      return statement.executeUpdate();
    }
  }
}
