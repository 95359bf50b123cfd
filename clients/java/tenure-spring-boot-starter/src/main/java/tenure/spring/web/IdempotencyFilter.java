package tenure.spring.web;

import static java.util.Objects.requireNonNull;
import static java.util.stream.Collectors.toUnmodifiableSet;

import jakarta.servlet.DispatcherType;
import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.MultipartConfigElement;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletRequestEvent;
import jakarta.servlet.ServletRequestListener;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Locale;
import java.util.Optional;
import java.util.Set;
import java.util.function.BiFunction;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.IntPredicate;
import java.util.function.Predicate;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import org.springframework.context.SmartLifecycle;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.util.function.SingletonSupplier;
import tenure.InvalidArgumentException;
import tenure.Name;
import tenure.Options;
import tenure.Payload;
import tenure.ReceiptOptions;
import tenure.Tenure;
import tenure.spring.Durations;

/**
 * Runs the handler for the first request with an {@code Idempotency-Key}, and gives its response to
 * all others, on any instance of the service.
 *
 * <p>The setting {@code tenure.idempotency.service} installs it. To install it yourself, register
 * it with asynchronous support for the dispatches REQUEST, FORWARD, ASYNC and ERROR, and also as a
 * listener.
 */
public final class IdempotencyFilter implements Filter, ServletRequestListener, SmartLifecycle {
  /** The request attribute in which a handler finds its {@link tenure.Lease}. */
  public static final String LEASE = "tenure.lease";

  private static final String EXCHANGE = Exchange.class.getName();

  private final Places places;
  private final Gate gate;
  private final Warnings warnings;
  private final Settings settings;

  private IdempotencyFilter(Tenure client, Settings settings) {
    this.settings = settings;
    places = new Places(settings.runningLimit());
    warnings = new Warnings(settings.service());
    gate = new Gate(client, settings, places, warnings);
  }

  /** Instances with the same {@code service} share their keys, in whatever language. */
  public static Builder builder(Tenure client, String service) {
    return new Builder(client, service);
  }

  /**
   * Reports that a streamed response is incomplete, although its handler ends it normally. The
   * response is not stored, and the retry sees {@code mayHaveRun}. Call this before you end the
   * stream. It does nothing for a request that the filter does not deduplicate.
   */
  public static void reportIncomplete(ServletRequest request) {
    if (request.getAttribute(EXCHANGE) instanceof Exchange exchange) {
      exchange.reportIncomplete();
    }
  }

  /** The record of a principal's key. */
  public Name nameOf(String principal, String key) {
    return gate.nameOf(principal, key);
  }

  @Override
  public void doFilter(
      ServletRequest servletRequest, ServletResponse servletResponse, FilterChain chain)
      throws IOException, ServletException {
    var request = (HttpServletRequest) servletRequest;
    var response = (HttpServletResponse) servletResponse;
    if (request.getAttribute(EXCHANGE) instanceof Exchange exchange) {
      exchange.resume(request, response, chain);
    } else if (request.getDispatcherType() == DispatcherType.REQUEST && gate.covers(request)) {
      deduplicate(request, response, chain);
    } else {
      chain.doFilter(request, response);
    }
  }

  private void deduplicate(
      HttpServletRequest request, HttpServletResponse response, FilterChain chain)
      throws IOException, ServletException {
    Supplier<Object> principal = () -> settings.principal().apply(request);
    if (settings.allowAnonymous()) {
      Object known = principal.get();
      if (Gate.isNobody(known)) {
        warnOfAnonymous(request);
        chain.doFilter(request, response);
        return;
      }
      principal = () -> known;
    }
    Optional<Exchange> admitted = gate.admit(request, response, principal);
    if (admitted.isPresent()) {
      request.setAttribute(EXCHANGE, admitted.get());
      admitted.get().begin(chain);
    }
  }

  /** A filter that runs before the authentication looks the same as a public route. */
  private void warnOfAnonymous(HttpServletRequest request) {
    if (request.getHeader(settings.header()) != null) {
      warnings.once(
          "anonymous",
          "%s %s has a key but no principal, so allow-anonymous lets it pass unprotected. If its caller is signed in, run the filter after the authentication. Further such requests are not logged"
              .formatted(request.getMethod(), request.getRequestURI()));
    }
  }

  @Override
  public void requestInitialized(ServletRequestEvent event) {
    event.getServletRequest().setAttribute(Exchange.WATCHED, true);
  }

  @Override
  public void requestDestroyed(ServletRequestEvent event) {
    if (event.getServletRequest().getAttribute(EXCHANGE) instanceof Exchange exchange) {
      exchange.requestDestroyed();
    }
  }

  @Override
  public void start() {
    places.open();
  }

  /** Throws if the endpoint's receipts cannot work, so that the application does not start. */
  void check(Endpoint endpoint) {
    if (endpoint.hasReceipt(settings)) {
      RequestReceipt.check(settings, warnings);
    } else if (endpoint.isolation() != Isolation.DEFAULT) {
      throw new InvalidArgumentException("isolation", "needs a receipt");
    } else if (Boolean.TRUE.equals(endpoint.fallback())) {
      throw new InvalidArgumentException("fallback", "needs a receipt");
    }
  }

  /** Throws if the fallback is on and could never apply. */
  void checkFallback(Collection<Endpoint> all) {
    if (settings.fallback()
        && !settings.receipt()
        && all.stream().noneMatch(it -> it.hasReceipt(settings))) {
      throw new InvalidArgumentException(
          "fallback", "needs tenure.idempotency.receipt=true, or an endpoint with a receipt");
    }
  }

  @Override
  public boolean isRunning() {
    return places.isOpen();
  }

  /**
   * Just after Boot's graceful shutdown of the server. Until then, as while Kafka listeners stop, a
   * load balancer still sends requests here.
   */
  @Override
  public int getPhase() {
    return DEFAULT_PHASE - 1025;
  }

  /** Starts no more handlers, and waits until the running ones have ended and are recorded. */
  @Override
  public void stop() {
    places.drain().join();
  }

  @Override
  public void stop(Runnable drained) {
    var unused = places.drain().thenRun(drained);
  }

  /** The settings of a filter. */
  public static final class Builder {
    private static final int MAX_REQUEST_LIMIT = 1 << 30;

    private final Tenure client;
    private final String service;
    private Set<String> methods = Set.of("POST", "PATCH");
    private String header = KeyField.DEFAULT_NAME;
    private boolean optional;
    private boolean allowAnonymous;
    private List<String> exclude = List.of();
    private boolean strict;
    private Options options = Options.defaults().resumable(false);
    private Duration retryAfter = Duration.ofSeconds(1);
    private Duration disconnectTimeout;
    private int requestLimit = Payload.MAX_BYTES;
    private int responseLimit = Payload.MAX_BYTES;
    private int runningLimit = 1024;
    private Set<String> unstoredHeaders = Set.of("set-cookie");
    private MultipartConfigElement multipart = new MultipartConfigElement("");
    private Function<HttpServletRequest, ?> principal = HttpServletRequest::getUserPrincipal;
    private Function<HttpServletRequest, ?> tenant = request -> null;
    private BiFunction<HttpServletRequest, byte[], String> fingerprint;
    private Predicate<HandlerResponse> stores = Statuses::isFinal;
    private Predicate<HandlerResponse> storesIf;
    private UnaryOperator<HandlerResponse> strip = UnaryOperator.identity();
    private Function<Problem, Problem.Body> refusal = Problem::toJson;
    private Consumer<String> listener = outcome -> {};
    private boolean receipt;
    private boolean fallback;
    private boolean rollbackOnError;
    private Boolean discardUnsavedChanges;
    private Integer transactionLimit;
    private Duration queueTimeout = Duration.ofSeconds(30);
    private ReceiptOptions receiptOptions = ReceiptOptions.defaults();
    private Supplier<PlatformTransactionManager> transactionManager;

    private Builder(Tenure client, String service) {
      if (service == null || service.isBlank() || !service.matches("[^:\\p{Cc}\\p{Cs}]{1,63}")) {
        throw new InvalidArgumentException("service", "must have 1 to 63 characters and no ':'");
      }
      this.client = requireNonNull(client, "client");
      this.service = service;
    }

    /**
     * The HTTP methods to deduplicate: POST and PATCH by default. Other requests pass through, even
     * with a key.
     */
    public Builder methods(Collection<String> covered) {
      if (covered.isEmpty()) {
        throw new InvalidArgumentException("methods", "must name a method");
      }
      methods =
          covered.stream()
              .map(name -> name.trim().toUpperCase(Locale.ROOT))
              .collect(toUnmodifiableSet());
      return this;
    }

    /** The name of the header field with the key: {@code Idempotency-Key}. */
    public Builder header(String name) {
      if (name == null || !name.matches("[!#$%&'*+.^_`|~0-9A-Za-z-]+")) {
        throw new InvalidArgumentException(
            "header", "must be a header field name, such as X-Request-Key");
      }
      header = name;
      return this;
    }

    /** Lets requests without a key pass. By default they are refused. */
    public Builder optional(boolean isOptional) {
      optional = isOptional;
      return this;
    }

    /**
     * Lets a request without a {@linkplain #principal principal} pass through unprotected, with or
     * without a key. By default such a request is refused. The first one with a key is logged as a
     * warning.
     */
    public Builder allowAnonymous(boolean isAllowed) {
      allowAnonymous = isAllowed;
      return this;
    }

    /**
     * Sets the paths whose requests pass through unprotected, such as {@code /login}. Each is
     * matched against the whole path as the client sent it, with the context path and without the
     * query. A {@code *} matches any characters, including a slash. An exclusion also overrides
     * {@link IdempotentEndpoint}.
     */
    public Builder exclude(Collection<String> paths) {
      for (String path : paths) {
        if (!path.startsWith("/") && !path.startsWith("*")) {
          throw new InvalidArgumentException(
              "exclude", "takes paths, such as /login or /auth/*, not " + path);
        }
      }
      exclude = List.copyOf(paths);
      return this;
    }

    /** Takes only keys in double quotes, as the IETF draft has them. */
    public Builder strict(boolean isStrict) {
      strict = isStrict;
      return this;
    }

    /** How long a handler is protected without a heartbeat: 30 s. */
    public Builder lease(Duration lease) {
      options = options.lease(Durations.lease(lease));
      return this;
    }

    /** How long a response is kept: 24 h. A later retry runs again. */
    public Builder ttl(Duration ttl) {
      options = options.ttl(Durations.ttl(ttl));
      return this;
    }

    /** How long a duplicate waits for the first response before it gets 409: not at all. */
    public Builder waitUpTo(Duration wait) {
      options = options.waitUpTo(wait);
      return this;
    }

    /** Sends a response {@linkplain Options#returnEarly before it is recorded}. */
    public Builder returnEarly(boolean returnsEarly) {
      options = options.returnEarly(returnsEarly);
      return this;
    }

    /** The longest {@code Retry-After}: one second. */
    public Builder retryAfter(Duration longest) {
      if (longest.isNegative() || longest.toDays() > 1) {
        throw new InvalidArgumentException("retryAfter", "must be 0 s to 1 d");
      }
      retryAfter = longest;
      return this;
    }

    /**
     * How long a client's disconnect is hidden from its handler. After that, a response that is
     * still being written is passed to the client, so a write fails if the client has left. By
     * default a handler can write until it returns or exceeds {@link #responseLimit}.
     */
    public Builder disconnectTimeout(Duration timeout) {
      if (timeout.toMillis() < 1 || timeout.compareTo(Duration.ofDays(1)) > 0) {
        throw new InvalidArgumentException("disconnectTimeout", "must be 1 ms to 1 d");
      }
      disconnectTimeout = timeout;
      return this;
    }

    /**
     * The maximum body size of a deduplicated request, which is held in memory: 1 MiB by default.
     */
    public Builder requestLimit(long bytes) {
      requestLimit = size("requestLimit", bytes, MAX_REQUEST_LIMIT);
      return this;
    }

    /**
     * The largest body that is stored: 1 MiB, which is also the maximum. A larger one is only sent.
     */
    public Builder responseLimit(long bytes) {
      responseLimit = size("responseLimit", bytes, Payload.MAX_BYTES);
      return this;
    }

    private static int size(String field, long bytes, int max) {
      if (bytes < 0 || bytes > max) {
        throw new InvalidArgumentException(field, "must be 0 to " + max + " bytes");
      }
      return (int) bytes;
    }

    /** The most handlers that run at a time: 1024. */
    public Builder runningLimit(int handlers) {
      if (handlers < 1) {
        throw new InvalidArgumentException("runningLimit", "must be at least 1");
      }
      runningLimit = handlers;
      return this;
    }

    /** Fields that are not stored: {@code Set-Cookie}, because a replay could revive a session. */
    public Builder unstoredHeaders(Collection<String> names) {
      unstoredHeaders =
          names.stream()
              .map(name -> name.trim().toLowerCase(Locale.ROOT))
              .collect(toUnmodifiableSet());
      return this;
    }

    /**
     * The limits and the directory for uploads, which the filter parses in the container's place.
     */
    public Builder multipart(MultipartConfigElement config) {
      multipart = requireNonNull(config);
      return this;
    }

    /**
     * Whose key it is: text, an integer, a UUID or a {@link java.security.Principal}; null for
     * nobody. By default it is {@link HttpServletRequest#getUserPrincipal}, which Spring Security
     * supplies.
     */
    public Builder principal(Function<HttpServletRequest, ?> ofRequest) {
      principal = requireNonNull(ofRequest);
      return this;
    }

    /**
     * Separates principals that have the same name in different tenants. It takes the same types as
     * {@link #principal}. With null, a request's record has the same name as without this option.
     */
    public Builder tenant(Function<HttpServletRequest, ?> ofRequest) {
      tenant = requireNonNull(ofRequest);
      return this;
    }

    /** What makes two requests the same, in place of method, path, query and body. It is hashed. */
    public Builder fingerprint(BiFunction<HttpServletRequest, byte[], String> ofRequestAndBody) {
      fingerprint = requireNonNull(ofRequestAndBody);
      return this;
    }

    /**
     * The statuses that are stored: all but 307, 308, 401, 407, 408, 419, 421, 425, 429, 499, 5xx,
     * and a 4xx that asks for a retry.
     */
    public Builder stores(IntPredicate status) {
      requireNonNull(status);
      stores = response -> status.test(response.status());
      return this;
    }

    /** Decides in place of {@link #stores} for each whole response within the limit. */
    public Builder storesIf(Predicate<HandlerResponse> response) {
      storesIf = requireNonNull(response);
      return this;
    }

    /** Makes the copy that is stored. The first client gets the original. */
    public Builder strip(UnaryOperator<HandlerResponse> response) {
      strip = requireNonNull(response);
      return this;
    }

    /** Makes the body of the filter's own answers. Status and {@code Retry-After} stay. */
    public Builder refusal(Function<Problem, Problem.Body> problem) {
      refusal = requireNonNull(problem);
      return this;
    }

    /** Adds a listener, which gets {@code ran}, {@code replayed}, or the code of a problem. */
    public Builder listener(Consumer<String> outcome) {
      listener = listener.andThen(outcome);
      return this;
    }

    /**
     * Runs each handler in a SQL transaction that also stores its response, as a {@linkplain
     * tenure.Receipts receipt}. Its writes then happen exactly once. It needs a {@link
     * #transactionManager}.
     */
    public Builder receipt(boolean hasReceipt) {
      receipt = hasReceipt;
      return this;
    }

    /**
     * Runs such requests {@linkplain tenure.ReceiptFallback on their receipts alone} while the
     * cluster is unavailable. The client has the limits.
     */
    public Builder fallback(boolean hasFallback) {
      fallback = hasFallback;
      return this;
    }

    /**
     * Rolls such a request back, with a 500, if an exception handler turns its exception into a
     * success. By default it commits, with a warning.
     */
    public Builder rollbackOnError(boolean rollsBack) {
      rollbackOnError = rollsBack;
      return this;
    }

    /**
     * Whether a request with a {@linkplain #receipt receipt} writes only those changes to JPA
     * entities that the application's own transactions would have written. With false, the
     * request's commit also writes what a handler changes outside them, such as a form that failed
     * validation. The default is false, with a warning at startup.
     */
    public Builder discardUnsavedChanges(boolean discards) {
      discardUnsavedChanges = discards;
      return this;
    }

    /**
     * The maximum number of open request transactions: one less than the pool's size, if that is
     * known. Further requests queue.
     */
    public Builder transactionLimit(int transactions) {
      if (transactions < 1) {
        throw new InvalidArgumentException("transactionLimit", "must be at least 1");
      }
      transactionLimit = transactions;
      return this;
    }

    /** How long a request queues for its transaction before it gets 503: 30 s. */
    public Builder queueTimeout(Duration timeout) {
      if (timeout.isNegative() || timeout.compareTo(Duration.ofDays(1)) > 0) {
        throw new InvalidArgumentException("queueTimeout", "must be 0 s to 1 d");
      }
      queueTimeout = timeout;
      return this;
    }

    /** The schema, isolation level and wait of those receipts. */
    public Builder receiptOptions(ReceiptOptions ofRequests) {
      receiptOptions = requireNonNull(ofRequests);
      return this;
    }

    /**
     * The JDBC or JPA manager of those transactions. It is asked for once. The starter supplies the
     * primary one.
     */
    public Builder transactionManager(Supplier<PlatformTransactionManager> manager) {
      transactionManager = requireNonNull(manager);
      return this;
    }

    /** Makes the filter. */
    public IdempotencyFilter build() {
      Supplier<PlatformTransactionManager> manager = transactionManager;

      return new IdempotencyFilter(
          client,
          new Settings(
              service,
              header,
              methods,
              optional,
              allowAnonymous,
              exclude,
              strict,
              options,
              retryAfter,
              disconnectTimeout,
              requestLimit,
              responseLimit,
              runningLimit,
              unstoredHeaders,
              multipart,
              principal,
              tenant,
              fingerprint,
              stores,
              storesIf == null ? stores : storesIf,
              strip,
              refusal,
              listener,
              receipt,
              receiptOptions,
              fallback,
              rollbackOnError,
              discardUnsavedChanges,
              transactionLimit,
              queueTimeout,
              SingletonSupplier.of(() -> RequestReceipt.database(manager))));
    }
  }
}
