package tenure.spring.autoconfigure;

import java.sql.SQLException;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.transaction.PlatformTransactionManager;
import tenure.InvalidArgumentException;
import tenure.internal.spring.Libraries;
import tenure.internal.spring.ManagedDataSource;
import tenure.internal.sql.TableCreation;

/**
 * Applies {@code tenure.initialize-schema}. It runs after all singletons, and so after Flyway,
 * which refuses a schema that has tables but no history. The web server and listeners start later.
 *
 * <p>Without a supported database, it only logs a warning.
 */
final class ReceiptTableInitializer implements SmartInitializingSingleton {
  private static final Log LOG = LogFactory.getLog(TenureProperties.class);
  private static final String SETTING = "tenure.initialize-schema";

  private final TenureProperties properties;
  private final ObjectProvider<PlatformTransactionManager> managers;

  ReceiptTableInitializer(
      TenureProperties properties, ObjectProvider<PlatformTransactionManager> managers) {
    this.properties = properties;
    this.managers = managers;
  }

  @Override
  public void afterSingletonsInstantiated() {
    if (properties.initializeSchema() == TenureProperties.InitializeSchema.NEVER) {
      return;
    }
    // An application's tests share its settings, and often run on H2 or without a database.
    PlatformTransactionManager manager = managers.getIfUnique();
    if (manager == null || !Libraries.HAS_JDBC) {
      LOG.warn(SETTING + " is ignored: there is no primary transaction manager for JDBC or JPA");
      return;
    }
    String schema = properties.receiptSchema();
    try {
      TableCreation.createIfAbsent(
          ManagedDataSource.forManager(manager), "".equals(schema) ? null : schema);
    } catch (InvalidArgumentException unsupported) {
      LOG.warn(SETTING + " is ignored: " + unsupported.getMessage());
    } catch (SQLException error) {
      throw new IllegalStateException(
          SETTING + " could not create the table tenure_receipts: " + error.getMessage(), error);
    }
  }
}
