package tenure.internal.spring;

import jakarta.persistence.EntityManager;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.Map;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.function.BiConsumer;
import org.hibernate.LockMode;
import org.hibernate.annotations.DynamicUpdate;
import org.hibernate.engine.spi.EntityEntry;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.event.spi.EventType;
import org.hibernate.event.spi.PostLoadEvent;
import org.hibernate.event.spi.PostLoadEventListener;
import org.hibernate.event.spi.PreDeleteEvent;
import org.hibernate.event.spi.PreDeleteEventListener;
import org.hibernate.event.spi.PreUpdateEvent;
import org.hibernate.event.spi.PreUpdateEventListener;
import org.hibernate.persister.entity.EntityPersister;
import org.hibernate.type.Type;
import tenure.StaleSnapshotException;

/**
 * While a Hibernate session's thread holds a lock, refuses to overwrite a row that has changed
 * since the session loaded it. The row is read just before the write, so that a lock's cost does
 * not depend on the number of loaded entities.
 */
final class StaleEntities {
  private static final Set<Object> FACTORIES = Collections.newSetFromMap(new WeakHashMap<>());

  private static final ThreadLocal<Map<SessionImplementor, StaleEntities>> OF_THREAD =
      ThreadLocal.withInitial(IdentityHashMap::new);

  private final SessionImplementor session;
  private int locks;

  /** What was loaded since the latest lock was granted. It is weak, because a job may clear. */
  private Set<EntityEntry> fresh;

  private StaleEntities(SessionImplementor session) {
    this.session = session;
  }

  /** Call it when a lock has been granted, and run the result when that lock ends. */
  static Runnable watch(EntityManager entities) {
    if (!entities.isOpen() || !(entities.getDelegate() instanceof SessionImplementor session)) {
      return () -> {};
    }
    listen(session);
    var ofThread = OF_THREAD.get();
    StaleEntities watch = ofThread.computeIfAbsent(session, StaleEntities::new);
    watch.locks++;
    watch.fresh = Collections.newSetFromMap(new WeakHashMap<>());
    return () -> {
      if (--watch.locks == 0) {
        ofThread.remove(session);
      }
    };
  }

  private static synchronized void listen(SessionImplementor session) {
    if (FACTORIES.add(session.getFactory())) {
      var registry = session.getFactory().getEventEngine().getListenerRegistry();
      var listener = new Listener();
      registry.appendListeners(EventType.POST_LOAD, listener);
      registry.appendListeners(EventType.PRE_UPDATE, listener);
      registry.appendListeners(EventType.PRE_DELETE, listener);
    }
  }

  /** {@code state} is what an update writes, or null for a delete. */
  private void check(Object entity, EntityEntry entry, Object[] state) {
    EntityPersister persister = entry.getPersister();
    Object[] loaded = entry.getLoadedState();
    if (persister.isVersioned() || loaded == null || fresh.contains(entry)) {
      return;
    }
    boolean isDynamic = persister.getMappedClass().isAnnotationPresent(DynamicUpdate.class);
    // This transaction has written every column, and has held the row's lock since.
    if (!isDynamic && entry.getLockMode() == LockMode.WRITE) {
      return;
    }
    var row = new StoredRow(session, entity, entry);
    Type[] types = persister.getPropertyTypes();
    for (int i = 0; i < types.length; i++) {
      if (persister.getPropertyUpdateability()[i]
          && (!isDynamic || state == null || types[i].isDirty(loaded[i], state[i], session))
          && row.hasChanged(i)) {
        // The caller may catch the exception.
        session.markForRollbackOnly();
        throw new StaleSnapshotException(
            persister.getMappedClass(), persister.getPropertyNames()[i]);
      }
    }
  }

  private static final class Listener
      implements PostLoadEventListener, PreUpdateEventListener, PreDeleteEventListener {
    @Override
    public void onPostLoad(PostLoadEvent event) {
      ifWatched(event.getEntity(), (watch, entry) -> watch.fresh.add(entry));
    }

    @Override
    public boolean onPreUpdate(PreUpdateEvent event) {
      ifWatched(
          event.getEntity(),
          (watch, entry) -> watch.check(event.getEntity(), entry, event.getState()));
      return false;
    }

    @Override
    public boolean onPreDelete(PreDeleteEvent event) {
      ifWatched(event.getEntity(), (watch, entry) -> watch.check(event.getEntity(), entry, null));
      return false;
    }

    /** The signature of an event's {@code getSession} differs between versions of Hibernate. */
    private static void ifWatched(Object entity, BiConsumer<StaleEntities, EntityEntry> action) {
      for (StaleEntities watch : OF_THREAD.get().values()) {
        EntityEntry entry = watch.session.getPersistenceContextInternal().getEntry(entity);
        if (entry != null) {
          action.accept(watch, entry);
          return;
        }
      }
    }
  }
}
