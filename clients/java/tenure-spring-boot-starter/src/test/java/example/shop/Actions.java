package example.shop;

import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;
import tenure.spring.Idempotent;

/** Methods whose bodies a test supplies. */
@Service
public class Actions {
  @Idempotent(scope = "${actions.scope:actions}", key = "#key")
  public List<Orders.Order> plain(Object key, Callable<List<Orders.Order>> body) throws Exception {
    return body.call();
  }

  @Transactional
  @Idempotent(scope = "actions", key = "#key")
  public void transactional(String key, Callable<?> body) throws Exception {
    body.call();
  }

  @Transactional
  @Idempotent(scope = "actions", key = "#key", lease = "600ms")
  public void withShortLease(String key, Callable<?> body) throws Exception {
    body.call();
  }

  @Idempotent(scope = "actions", key = "#key")
  public CompletableFuture<Long> later(String key, CompletableFuture<Long> result) {
    return result;
  }

  @Idempotent(scope = "actions", key = "#p0")
  public Optional<Double> optional(String key, double result) {
    return Optional.of(result);
  }
}
