package tenure.internal;

import java.time.Duration;
import java.util.List;
import javax.net.ssl.SSLContext;

/**
 * What a client needs to reach its cluster.
 *
 * @param clusterId null for that of the first node that is reached
 * @param region null for none
 * @param tls null for the JVM's default
 * @param isTlsSupplied whether {@code tls} is the program's own context
 * @param credential null for none
 */
public record Settings(
    List<String> endpoints,
    boolean followLeader,
    String clusterId,
    String region,
    Secret<SSLContext> tls,
    boolean isTlsSupplied,
    Secret<String> credential,
    Duration dialTimeout) {
  /** Hides the credential. */
  @Override
  public String toString() {
    return "Settings" + endpoints;
  }
}
