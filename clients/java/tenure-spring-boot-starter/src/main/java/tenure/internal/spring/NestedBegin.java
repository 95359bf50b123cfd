package tenure.internal.spring;

import java.util.Collections;
import java.util.Set;
import java.util.WeakHashMap;
import org.springframework.transaction.TransactionDefinition;

/**
 * Shows the isolation level of a nested transaction in a receipt. If Spring sets the savepoint, no
 * hook gets the definition. So the JDBC managers take Spring's other path, which is meant for JTA,
 * and set the savepoint themselves. Spring then calls the transaction new, and must neither roll
 * its connection back nor close it.
 */
final class NestedBegin {
  /** Spring's objects for such transactions, which compare by identity. */
  private static final Set<Object> OPEN =
      Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));

  private NestedBegin() {}

  static boolean isWanted() {
    return TransactionGuard.activity() != null;
  }

  /** False if the manager must begin a real transaction. */
  static boolean begins(Object transaction, boolean exists, TransactionDefinition wanted) {
    if (exists && wanted.getPropagationBehavior() == TransactionDefinition.PROPAGATION_NESTED) {
      OPEN.add(transaction);
    }
    return is(transaction);
  }

  static boolean is(Object transaction) {
    return OPEN.contains(transaction);
  }
}
