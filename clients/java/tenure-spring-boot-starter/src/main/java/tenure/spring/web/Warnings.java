package tenure.spring.web;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/** A filter's warnings that every request would repeat. */
final class Warnings {
  private static final Log LOG = LogFactory.getLog(IdempotencyFilter.class);

  private final Set<String> logged = ConcurrentHashMap.newKeySet();
  private final String service;

  Warnings(String service) {
    this.service = service;
  }

  /** Logs the first message of a topic. The number of topics must be bounded. */
  void once(String topic, String message) {
    if (logged.add(topic)) {
      LOG.warn(service + ": " + message);
    }
  }
}
