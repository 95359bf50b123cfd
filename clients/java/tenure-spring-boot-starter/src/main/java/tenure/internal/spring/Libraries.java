package tenure.internal.spring;

import org.springframework.util.ClassUtils;

/** Which optional libraries the application has. */
public final class Libraries {
  public static final boolean HAS_JDBC =
      isPresent("org.springframework.jdbc.datasource.ConnectionHolder");
  static final boolean HAS_JPA =
      isPresent("org.springframework.orm.jpa.EntityManagerHolder")
          && isPresent("jakarta.persistence.EntityManager");

  static final boolean HAS_HIBERNATE = HAS_JPA && isPresent("org.hibernate.Session");
  static final boolean HAS_REPOSITORIES =
      isPresent("org.springframework.data.repository.Repository");

  private Libraries() {}

  private static boolean isPresent(String name) {
    return ClassUtils.isPresent(name, Libraries.class.getClassLoader());
  }
}
