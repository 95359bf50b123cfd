import java.lang.reflect.Method;
import java.nio.file.Path;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import tenure.Tenure;
import tenure.testing.TestCluster;

/** Calls the test of a class without JUnit's launcher. Arguments: the class and a folder. */
final class RunTest {
  public static void main(String[] arguments) throws Exception {
    Class<?> type = Class.forName(arguments[0]);
    Method test =
        Stream.of(type.getDeclaredMethods())
            .filter(method -> method.isAnnotationPresent(Test.class))
            .findFirst()
            .orElseThrow();
    var constructor = type.getDeclaredConstructor();
    constructor.setAccessible(true);
    test.setAccessible(true);
    try (TestCluster cluster = TestCluster.builder().manualTime().start()) {
      Map<Class<?>, Object> values =
          Map.of(
              TestCluster.class, cluster,
              Tenure.class, cluster.client(),
              Path.class, Path.of(arguments[1]));
      test.invoke(
          constructor.newInstance(),
          Stream.of(test.getParameterTypes()).map(values::get).toArray());
    }
  }
}
