package tenure.internal.spring;

import jakarta.persistence.EntityManager;
import java.util.stream.Stream;
import org.hibernate.engine.spi.SessionFactoryImplementor;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.event.spi.EventType;

/** The work that a Hibernate session has put off. Another JPA provider counts as having none. */
@SuppressWarnings("removal") // Earlier versions of Hibernate have nothing but getActionQueue.
final class HibernateQueue {
  private HibernateQueue() {}

  static boolean hasInsertOrDelete(EntityManager entities) {
    return entities.getDelegate() instanceof SessionImplementor session
        && session.getActionQueue().areInsertionsOrDeletionsQueued();
  }

  /** Audit rows, cache entries and listeners wait for the commit, and no savepoint undoes them. */
  static boolean awaitsCommit(EntityManager entities) {
    return entities.getDelegate() instanceof SessionImplementor session
        && (session.getActionQueue().hasBeforeTransactionActions()
            || (session.getActionQueue().hasAfterTransactionActions()
                && observesCommits(session.getFactory())));
  }

  /** A bulk update queues an eviction even if there is no cache. */
  private static boolean observesCommits(SessionFactoryImplementor factory) {
    var listeners = factory.getEventEngine().getListenerRegistry();
    return factory.getSessionFactoryOptions().isSecondLevelCacheEnabled()
        || Stream.<EventType<?>>of(
                EventType.POST_COMMIT_INSERT,
                EventType.POST_COMMIT_UPDATE,
                EventType.POST_COMMIT_DELETE)
            .anyMatch(type -> !listeners.getEventListenerGroup(type).isEmpty());
  }
}
