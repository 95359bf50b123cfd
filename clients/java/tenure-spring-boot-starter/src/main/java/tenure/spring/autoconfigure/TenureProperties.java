package tenure.spring.autoconfigure;

import java.time.Duration;
import java.util.List;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.util.unit.DataSize;
import tenure.Ending;

/**
 * The {@code tenure.*} configuration properties. A property that is not set has its default.
 *
 * @param endpoints Addresses of one or more nodes of the cluster, as host:port.
 * @param credential Credential with which to authenticate to a secured cluster.
 * @param credentialFile Path of a file that contains the credential.
 * @param ca Path of a PEM file with the cluster's CA certificate. Turns on TLS, except for http://
 *     endpoints.
 * @param sslBundle Name of an SSL bundle that trusts the cluster, instead of a PEM file.
 * @param region Region of this instance, so that a nearby node serves its duplicate calls. That
 *     node must be among the endpoints.
 * @param holder Display name for this instance's leases. By default, host name and process ID.
 * @param clusterId ID of the only cluster that this instance may use.
 * @param timeout Time limit for a request to the cluster, including retries. By default, 10s.
 * @param recordWithin How long to keep retrying to store a result in an outage. By default, 5m.
 * @param strictResults Whether a method with the Idempotent annotation throws if its result cannot
 *     be stored or does not read back.
 * @param receiptSchema Schema of the receipt table, or on MySQL its database.
 * @param initializeSchema Whether the receipt table is created at startup if it is missing.
 * @param idempotency Settings of the servlet filter for the Idempotency-Key header.
 * @param kafka Settings for Kafka listeners.
 * @param shedlock Settings of the ShedLock provider.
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
    @DefaultValue("false") Boolean strictResults,
    String receiptSchema,
    @DefaultValue("never") InitializeSchema initializeSchema,
    @DefaultValue Idempotency idempotency,
    @DefaultValue Kafka kafka,
    @DefaultValue Shedlock shedlock) {

  /** Returns only the endpoints, so that the credential never appears in a log. */
  @Override
  public String toString() {
    return "TenureProperties[endpoints=" + endpoints + "]";
  }

  /** The values of {@code tenure.initialize-schema}. */
  public enum InitializeSchema {
    /** Creates the receipt table at startup if it is missing. */
    ALWAYS,
    /** Leaves the receipt table to the application's migrations. */
    NEVER
  }

  /**
   * The {@code tenure.idempotency.*} properties, which configure the servlet filter that
   * deduplicates requests by their Idempotency-Key header.
   *
   * @param service Name under which all instances of this service share their keys. Setting it
   *     installs the filter.
   * @param urlPatterns Servlet patterns of the paths to deduplicate. They do not restrict handlers
   *     that have the IdempotentEndpoint annotation.
   * @param order Order of the filter in the chain. It must run after authentication.
   * @param methods HTTP methods to deduplicate. By default, POST and PATCH.
   * @param optional Whether requests without a key pass through, instead of getting 400.
   * @param strict Whether a key must be in double quotes.
   * @param lease How long retries stay blocked after an instance crashes in a handler, with
   *     automatic takeover. By default, 30s.
   * @param ttl How long a response is stored for retries. By default, 24h.
   * @param waitUpTo How long a duplicate waits for the first response before it gets 409. By
   *     default, not at all.
   * @param retryAfter Maximum value of the Retry-After header in the filter's errors. By default,
   *     1s.
   * @param requestLimit Maximum body size of a deduplicated request. By default, 1MB.
   * @param responseLimit Maximum size of a response body that is stored. By default, and at most,
   *     1MB.
   * @param runningLimit Maximum number of deduplicated requests that run or wait at a time. By
   *     default, 1024.
   * @param unstoredHeaders Response headers that are not stored or replayed. Set-Cookie is always
   *     among them.
   * @param anyHost Whether a response is also replayed under another host name.
   * @param header Name of the header with the key.
   * @param allowAnonymous Whether a request without a principal passes through unprotected, instead
   *     of being refused.
   * @param exclude Paths whose requests pass through unprotected. An asterisk matches any
   *     characters.
   * @param disconnectTimeout How long a client's disconnect is hidden from its handler.
   * @param onError How the lease ends after an exception, a 429, or a 5xx other than 504.
   * @param returnEarly Whether a response is sent before it is recorded.
   * @param receipt Whether each handler runs in a SQL transaction that also stores its response.
   * @param receiptExclude Paths whose requests are deduplicated without that transaction, and never
   *     fall back. An asterisk matches any characters.
   * @param isolation Isolation level of a request's transaction.
   * @param rollbackOnError Whether a request rolls back if an exception handler turns its exception
   *     into a success.
   * @param discardUnsavedChanges Whether a request with a receipt writes only those changes to JPA
   *     entities that the application's own transactions would have written.
   * @param transactionLimit Maximum number of open request transactions. By default, one less than
   *     the pool's size.
   * @param queueTimeout How long a request queues for its transaction.
   * @param fallback Settings for serving requests while the cluster is unavailable.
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
      List<String> unstoredHeaders,
      @DefaultValue("false") Boolean anyHost,
      @DefaultValue("Idempotency-Key") String header,
      @DefaultValue("false") Boolean allowAnonymous,
      List<String> exclude,
      Duration disconnectTimeout,
      Ending onError,
      @DefaultValue("false") Boolean returnEarly,
      @DefaultValue("false") Boolean receipt,
      List<String> receiptExclude,
      @DefaultValue("default") Isolation isolation,
      @DefaultValue("true") Boolean rollbackOnError,
      @DefaultValue("true") Boolean discardUnsavedChanges,
      Integer transactionLimit,
      @DefaultValue("30s") Duration queueTimeout,
      @DefaultValue Fallback fallback) {}

  /**
   * The {@code tenure.idempotency.fallback.*} properties. All except {@code enabled} also apply to
   * methods that use {@code @Idempotent}.
   *
   * @param enabled Whether requests run on their receipts alone while the cluster is unavailable.
   * @param timeout How long a request or method with a fallback waits for the cluster.
   * @param limit Maximum number of fallbacks and receipt reads at a time.
   * @param cooldown How long the cluster is skipped after a failure.
   */
  public record Fallback(
      @DefaultValue("false") Boolean enabled,
      @DefaultValue("1s") Duration timeout,
      @DefaultValue("32") Integer limit,
      @DefaultValue("5s") Duration cooldown) {}

  /**
   * The {@code tenure.kafka.*} properties, for Kafka listeners that use {@code @Idempotent}.
   *
   * @param pause Delay before a record is redelivered while another consumer holds its key, or the
   *     cluster is unreachable. From 1ms to 1m.
   */
  public record Kafka(@DefaultValue("1s") Duration pause) {}

  /**
   * The {@code tenure.shedlock.*} properties, for the ShedLock provider.
   *
   * @param scope Namespace in the cluster under which the locks are stored. It is required, and
   *     each service needs its own.
   */
  public record Shedlock(String scope) {}
}
