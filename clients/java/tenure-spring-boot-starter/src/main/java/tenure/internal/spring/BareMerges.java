package tenure.internal.spring;

import jakarta.persistence.EntityManager;
import java.util.Collections;
import java.util.Set;
import java.util.WeakHashMap;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.event.spi.EventType;
import org.hibernate.event.spi.MergeContext;
import org.hibernate.event.spi.MergeEvent;
import org.hibernate.event.spi.MergeEventListener;

/** Reports Hibernate's merges, because a merged entity looks like one that was only changed. */
final class BareMerges implements MergeEventListener {
  private static final Set<Object> WATCHED = Collections.newSetFromMap(new WeakHashMap<>());

  private BareMerges() {}

  static synchronized void watch(EntityManager entities) {
    if (entities.getDelegate() instanceof SessionImplementor session
        && WATCHED.add(session.getFactory())) {
      session
          .getFactory()
          .getEventEngine()
          .getListenerRegistry()
          .prependListeners(EventType.MERGE, new BareMerges());
    }
  }

  @Override
  public void onMerge(MergeEvent event) {
    TransactionGuard.merging(event.getSession());
  }

  @Override
  public void onMerge(MergeEvent event, MergeContext copied) {
    // This cascades from a merge that was reported.
  }
}
