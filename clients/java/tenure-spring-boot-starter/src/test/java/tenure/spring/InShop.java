package tenure.spring;

import example.shop.Shop;
import java.util.UUID;
import org.junit.jupiter.api.AfterEach;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.test.context.DynamicPropertyRegistry;
import org.springframework.test.context.DynamicPropertySource;
import tenure.Name;
import tenure.StoredRecord;
import tenure.Tenure;
import tenure.testing.TestCluster;

/** Tests that share one running application, and one cluster whose clock stands still. */
@SpringBootTest(
    classes = Shop.class,
    webEnvironment = SpringBootTest.WebEnvironment.RANDOM_PORT,
    properties = {
      "spring.config.import=classpath:shop.yaml",
      "management.endpoint.health.show-details=always"
    })
public abstract class InShop {
  public static final TestCluster CLUSTER = TestCluster.builder().manualTime().start();

  @DynamicPropertySource
  static void cluster(DynamicPropertyRegistry settings) {
    settings.add("tenure.endpoints", () -> String.join(",", CLUSTER.endpoints()));
  }

  /** What a record says about how its lease has ended. */
  public enum State {
    ABSENT,
    HELD,
    ABANDONED,
    COMPLETE
  }

  protected final String key = UUID.randomUUID().toString();
  @Autowired protected Tenure client;

  @AfterEach
  void heal() {
    CLUSTER.clearFaults();
  }

  protected State state(Name name) {
    return state(client, name);
  }

  static State state(Tenure client, Name name) {
    return client
        .get(name)
        .map(found ->
            found instanceof StoredRecord.Held held
                ? (held.leaseLeft().isZero() ? State.ABANDONED : State.HELD)
                : State.COMPLETE)
        .orElse(State.ABSENT);
  }
}
