package tenure.internal.spring;

import jakarta.persistence.EntityManager;
import jakarta.persistence.FlushModeType;
import java.util.Arrays;
import java.util.stream.IntStream;
import org.hibernate.bytecode.enhance.spi.LazyPropertyInitializer;
import org.hibernate.engine.spi.EntityEntry;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.type.ComponentType;
import org.hibernate.type.ManyToOneType;
import org.hibernate.type.Type;

/** The current row of a managed entity. Reading it loads and changes no entity. */
final class StoredRow {
  private final SessionImplementor session;
  private final Object entity;
  private final EntityEntry entry;
  private final Object[] snapshot;

  StoredRow(SessionImplementor session, Object entity, EntityEntry entry) {
    this.session = session;
    this.entity = entity;
    this.entry = entry;
    snapshot = entry.getPersister().getDatabaseSnapshot(entry.getId(), session);
  }

  /** False if the row is gone, which Hibernate reports itself. */
  boolean hasChanged(int attribute) {
    Type type = entry.getPersister().getPropertyTypes()[attribute];
    Object loaded = entry.getLoadedState()[attribute];
    if (snapshot == null || loaded == LazyPropertyInitializer.UNFETCHED_PROPERTY) {
      return false;
    }
    // Hibernate's snapshot leaves out the columns of an embeddable.
    return type instanceof ComponentType
        ? hasChanged("e." + entry.getPersister().getPropertyNames()[attribute], type, loaded)
        : StoredValues.differ(type, loaded, snapshot[attribute], session);
  }

  private boolean hasChanged(String path, Type type, Object loaded) {
    if (!hasAssociation(type)) {
      return selectsOther(path, type, loaded);
    }
    if (type instanceof ComponentType embedded) {
      return IntStream.range(0, embedded.getSubtypes().length)
          .anyMatch(i ->
              hasChanged(
                  path + "." + embedded.getPropertyNames()[i],
                  embedded.getSubtypes()[i],
                  embedded.getPropertyValue(loaded, i)));
    }
    return type instanceof ManyToOneType reference
        && reference.isReferenceToPrimaryKey()
        && selectsOther("id(" + path + ")", type, loaded);
  }

  private static boolean hasAssociation(Type type) {
    return type instanceof ComponentType embedded
        ? Arrays.stream(embedded.getSubtypes()).anyMatch(StoredRow::hasAssociation)
        : type.isAssociationType();
  }

  private boolean selectsOther(String expression, Type type, Object loaded) {
    EntityManager entities = session;
    String query = "select %s from %s e where e = :entity";
    return entities
        .createQuery(query.formatted(expression, entry.getEntityName()), Object.class)
        .setParameter("entity", entity)
        .setFlushMode(FlushModeType.COMMIT)
        .getResultList()
        .stream()
        .anyMatch(stored -> StoredValues.differ(type, loaded, stored, session));
  }
}
