package tenure.spring.autoconfigure;

import java.sql.SQLException;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;
import org.springframework.transaction.PlatformTransactionManager;
import tenure.InvalidArgumentException;
import tenure.internal.spring.Libraries;
import tenure.internal.spring.ManagedDataSource;
import tenure.internal.sql.TableCreation;

/**
 * Applies {@code tenure.initialize-schema}. It runs after all singletons, and so after Flyway,
 * which refuses a schema that has tables but no history. The web server and listeners start later.
 */
final class ReceiptTableInitializer implements SmartInitializingSingleton {
  private static final Log LOG = LogFactory.getLog(TenureProperties.class);
  private static final String SETTING = "tenure." + LaterSettings.INITIALIZE_SCHEMA;

  private enum Mode {
    ALWAYS,
    NEVER
  }

  private final Binder binder;
  private final ObjectProvider<PlatformTransactionManager> managers;

  ReceiptTableInitializer(
      Environment environment, ObjectProvider<PlatformTransactionManager> managers) {
    this.binder = Binder.get(environment);
    this.managers = managers;
  }

  @Override
  public void afterSingletonsInstantiated() {
    if (binder.bind(SETTING, Mode.class).orElse(Mode.NEVER) == Mode.NEVER) {
      return;
    }
    // An application's tests share its settings, and often run on H2 or without a database.
    PlatformTransactionManager manager = managers.getIfUnique();
    if (manager == null || !Libraries.HAS_JDBC) {
      LOG.warn(SETTING + " is ignored: there is no primary transaction manager for JDBC or JPA");
      return;
    }
    String schema = binder.bind("tenure." + LaterSettings.RECEIPT_SCHEMA, String.class).orElse("");
    try {
      TableCreation.createIfAbsent(
          ManagedDataSource.forManager(manager), schema.isEmpty() ? null : schema);
    } catch (InvalidArgumentException unsupported) {
      LOG.warn(SETTING + " is ignored: " + unsupported.getMessage());
    } catch (SQLException error) {
      throw new IllegalStateException(
          SETTING + " could not create the table tenure_receipts: " + error.getMessage(), error);
    }
  }
}
