package tenure.testing;

import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import tenure.Tenure;

/**
 * A JUnit extension that injects {@link TestCluster} and {@link Tenure} parameters into test
 * methods and constructors.
 *
 * <p>By default each test gets a new cluster, which stops after the test. If a {@code @BeforeAll}
 * method has such a parameter, all tests of the class share one cluster. Each {@code Tenure}
 * parameter is a separate client.
 *
 * <p>To configure the cluster: {@code @RegisterExtension static TenureExtension tenure = new
 * TenureExtension(TestCluster.builder().nodes(3))}.
 */
public final class TenureExtension implements ParameterResolver {
  private static final ExtensionContext.Namespace NAMESPACE =
      ExtensionContext.Namespace.create(TenureExtension.class);

  private final TestCluster.Builder settings;

  /**
   * Creates a JUnit extension whose test clusters have the default settings: one node, and a clock
   * that runs normally.
   */
  public TenureExtension() {
    this(TestCluster.builder());
  }

  /**
   * Creates a JUnit extension that starts its test clusters from {@code settings}. Register it with
   * {@code @RegisterExtension}.
   */
  public TenureExtension(TestCluster.Builder settings) {
    this.settings = settings;
  }

  @Override
  public ExtensionContextScope getTestInstantiationExtensionContextScope(ExtensionContext root) {
    return ExtensionContextScope.TEST_METHOD;
  }

  @Override
  public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
    Class<?> type = parameter.getParameter().getType();
    return type == TestCluster.class || type == Tenure.class;
  }

  @Override
  public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
    // The store looks into those of the enclosing contexts too, and closes what it has.
    ExtensionContext.Store store = context.getStore(NAMESPACE);
    Running running = store.get(Running.class, Running.class);
    if (running == null) {
      running = new Running(settings.start());
      store.put(Running.class, running);
    }
    TestCluster cluster = running.cluster();
    return parameter.getParameter().getType() == Tenure.class ? cluster.client() : cluster;
  }

  @SuppressWarnings("deprecation") // Before 5.13, JUnit closes only a CloseableResource.
  private record Running(TestCluster cluster)
      implements AutoCloseable, ExtensionContext.Store.CloseableResource {
    @Override
    public void close() {
      cluster.close();
    }
  }
}
