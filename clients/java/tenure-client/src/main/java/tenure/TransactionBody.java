package tenure;

import java.sql.Connection;
import java.sql.SQLException;

/**
 * Your JDBC writes that commit in one transaction with a {@linkplain Receipts receipt}, and so
 * happen exactly once. The body receives the connection, and returns the result to store. It must
 * not commit, roll back or close the connection.
 */
@FunctionalInterface
public interface TransactionBody<T, X extends Throwable> {
  T run(Connection connection) throws SQLException, X;
}
