package tenure.spring.autoconfigure;

import java.time.Duration;
import java.util.List;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.util.unit.DataSize;

/**
 * The settings. One that is null or empty has the client's default.
 *
 * @param endpoints HTTP addresses of the nodes.
 * @param credential The credential, in a secured cluster.
 * @param credentialFile A file with the credential.
 * @param ca A PEM file with the cluster's certificate authority.
 * @param sslBundle An SSL bundle that trusts the cluster, in place of a PEM file.
 * @param region This instance's region, whose nearest endpoint gets its calls.
 * @param holder This instance's name in records. By default, host and process id.
 * @param clusterId The id of the only cluster that this instance may use.
 * @param timeout The time limit for a call with all its retries. By default, 10s.
 * @param recordWithin How long a result is tried to be recorded. By default, 5m.
 * @param idempotency The filter for Idempotency-Key.
 * @param kafka Kafka listeners.
 * @param shedlock ShedLock.
 */
@ConfigurationProperties("tenure")
public record TenureProperties(
    List<String> endpoints,
    String credential,
    String credentialFile,
    String ca,
    String sslBundle,
    String region,
    String holder,
    String clusterId,
    Duration timeout,
    Duration recordWithin,
    @DefaultValue Idempotency idempotency,
    @DefaultValue Kafka kafka,
    @DefaultValue Shedlock shedlock) {

  /** Leaves the credential out. */
  @Override
  public String toString() {
    return "TenureProperties[endpoints=" + endpoints + "]";
  }

  /**
   * The filter for Idempotency-Key.
   *
   * @param service The name under which instances share their keys. It installs the filter.
   * @param urlPatterns Servlet patterns of the paths to deduplicate.
   * @param order The filter's place among the others. It must come after authentication.
   * @param methods The methods to deduplicate.
   * @param optional Whether requests without a key pass.
   * @param strict Whether a key must be in double quotes.
   * @param lease How long a handler is protected without a heartbeat. By default, 30s.
   * @param ttl How long a response is kept. By default, 24h.
   * @param waitUpTo How long a duplicate waits for the first response. By default, not at all.
   * @param retryAfter The longest Retry-After. By default, 1s.
   * @param requestLimit The largest body of a deduplicated request. By default, 1MB.
   * @param responseLimit The largest body that is stored. By default, and at most, 1MB.
   * @param runningLimit The most handlers that run at a time. By default, 1024.
   * @param unstoredHeaders Header fields that are not stored. By default, Set-Cookie.
   */
  public record Idempotency(
      String service,
      @DefaultValue("/*") List<String> urlPatterns,
      int order,
      List<String> methods,
      boolean optional,
      boolean strict,
      Duration lease,
      Duration ttl,
      Duration waitUpTo,
      Duration retryAfter,
      DataSize requestLimit,
      DataSize responseLimit,
      Integer runningLimit,
      List<String> unstoredHeaders) {}

  /**
   * Kafka listeners.
   *
   * @param pause The time between deliveries of a record whose action is in progress.
   */
  public record Kafka(@DefaultValue("1s") Duration pause) {}

  /**
   * ShedLock.
   *
   * @param scope The scope of the locks.
   */
  public record Shedlock(@DefaultValue("shedlock") String scope) {}
}
