package tenure.spring.web;

import static java.nio.charset.StandardCharsets.UTF_8;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.math.BigInteger;
import java.security.Principal;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.function.Function;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import tenure.CallTracker;
import tenure.FingerprintMismatchException;
import tenure.Fingerprints;
import tenure.InProgress;
import tenure.Lease;
import tenure.Leased;
import tenure.Name;
import tenure.Options;
import tenure.ReceiptOptions;
import tenure.Replay;
import tenure.Tenure;
import tenure.TenureException;
import tenure.internal.Placeholders;
import tools.jackson.databind.json.JsonMapper;

/** Decides whether a request is refused, replayed or run. */
final class RequestGuard {
  private static final Log LOG = LogFactory.getLog(IdempotencyFilter.class);

  private final Tenure client;
  private final Settings settings;
  private final Places places;

  volatile Function<HttpServletRequest, String> routes = request -> "";

  RequestGuard(Tenure client, Settings settings, Places places) {
    this.client = client;
    this.settings = settings;
    this.places = places;
  }

  boolean covers(HttpServletRequest request) {
    return Endpoint.of(request).covers(request, settings) && !settings.exclude().match(request);
  }

  static boolean isNobody(Object given) {
    Object principal = given instanceof Principal named ? named.getName() : given;
    return principal == null || principal == IdempotencyFilter.ANONYMOUS || "".equals(principal);
  }

  Name nameOf(String principal, String key) {
    return new Name(settings.service() + "." + Fingerprints.sha256(principal.getBytes(UTF_8)), key);
  }

  /**
   * The exchange in which the handler is to run, or none if the request has been answered. What a
   * callback throws, this throws, and nothing is held then.
   */
  Optional<Exchange> admit(
      HttpServletRequest request, HttpServletResponse response, Supplier<Object> user)
      throws IOException {
    CallTracker tracker = track();
    String route = null;
    try {
      String key = key(request);
      Name name = nameOf(principal(request, user.get()), key);
      RequestBody body = body(request);
      // A mapping can depend on form parameters, so the lookup gets its own view of the body.
      route = routes.apply(new BufferedRequest(request, body, settings.multipart()));
      var answers = new Answers(settings, tracker, route);
      RequestIdentity identity = identify(request, body);
      String fingerprint = fingerprint(request, body, identity);
      Endpoint endpoint = Endpoint.of(request);
      Options options =
          endpoint
              .options(settings.options())
              .holder(HolderName.of(client.holder(), route, request));
      var match = new RequestMatch(identity, fingerprint, settings.fingerprint() != null);
      ReceiptOptions receipt =
          endpoint.hasReceipt(request, settings)
              ? endpoint.receiptOptions(settings).accepting(match.all())
              : null;
      Function<Options, Leased> source =
          endpoint.hasFallback(request, settings)
              ? given -> withFallback(name, given, fingerprint, receipt)
              : given -> client.tryLease(name, given);
      Leased leased = acquire(name, () -> match.acquire(source, options));
      if (leased instanceof Lease lease) {
        var buffered = new BufferedRequest(request, body, settings.multipart());
        return Optional.of(
            new Exchange(lease, settings, receipt, answers, places, buffered, response));
      }
      if (leased instanceof InProgress held) {
        // The holder of a multipart request may have hashed its bytes, with another boundary.
        boolean differs = held.fingerprintDiffers() && !identity.isMultipart();
        throw differs ? new Refusal(Code.KEY_REUSED) : Refusal.inProgress(held);
      }
      answers.replay(((Replay) leased).payload(), request, response);
    } catch (Refusal refusal) {
      new Answers(settings, tracker, route == null ? routes.apply(request) : route)
          .refuse(refusal, response);
    }
    return Optional.empty();
  }

  /** Sends the 401 with which a client refreshes its token. */
  void challenge(String authorization, HttpServletRequest request, HttpServletResponse response)
      throws IOException {
    // Without a space, the whole value is a secret.
    String[] parts = authorization.strip().split(" ", 2);
    boolean hasScheme = parts.length == 2 && parts[0].matches(KeyField.TOKEN);
    response.setHeader("WWW-Authenticate", hasScheme ? parts[0] : "Bearer");
    new Answers(settings, track(), routes.apply(request))
        .refuse(new Refusal(Code.UNAUTHENTICATED), response);
  }

  private CallTracker track() {
    return client.track("request", settings.service());
  }

  private String key(HttpServletRequest request) throws Refusal {
    List<String> fields = Collections.list(request.getHeaders(settings.header()));
    if (fields.isEmpty()) {
      throw new Refusal(Code.KEY_MISSING);
    }
    return KeyField.read(fields, settings.strict());
  }

  private String principal(HttpServletRequest request, Object given) throws Refusal {
    String user = textOf(given);
    if (Placeholders.PRINCIPALS.contains(user)) {
      LOG.warn(
          settings.service()
              + ": the principal "
              + user
              + " is refused, because it is a placeholder for a missing value: return null for a"
              + " request without a user");
      throw new Refusal(Code.NO_PRINCIPAL);
    }
    Object tenant = settings.tenant().apply(request);
    JsonMapper json = JsonMapper.shared();
    return tenant == null
        ? user
        : "[%s, %s]"
            .formatted(json.writeValueAsString(textOf(tenant)), json.writeValueAsString(user));
  }

  private static String textOf(Object given) throws Refusal {
    if (isNobody(given)) {
      throw new Refusal(Code.NO_PRINCIPAL);
    }
    Object principal = given instanceof Principal named ? named.getName() : given;
    // The text of any other value may be that of another principal, too.
    if ((principal instanceof String text && UTF_8.newEncoder().canEncode(text))
        || principal instanceof Integer
        || principal instanceof Long
        || principal instanceof BigInteger
        || principal instanceof UUID) {
      return principal.toString();
    }
    LOG.error(
        "a principal or tenant must be valid text, an integer, a UUID or a Principal, and this "
            + principal.getClass().getName()
            + " is not");
    throw new Refusal(Code.INTERNAL);
  }

  private RequestBody body(HttpServletRequest request) throws Refusal {
    try {
      return RequestBody.read(request, settings.requestLimit());
    } catch (IllegalStateException e) {
      LOG.error("request refused: the filter must come before any that reads the body", e);
      throw new Refusal(Code.INTERNAL);
    }
  }

  private static RequestIdentity identify(HttpServletRequest request, RequestBody body) {
    String query = request.getQueryString();
    String target = request.getRequestURI() + (query == null ? "" : "?" + query);
    String boundary = Multipart.boundary(request.getContentType());
    return new RequestIdentity(request.getMethod(), target, boundary, body.bytes());
  }

  private String fingerprint(
      HttpServletRequest request, RequestBody body, RequestIdentity identity) {
    if (settings.fingerprint() == null) {
      return identity.fingerprint();
    }
    // Its own view of the request, so that it can read parameters and leaves the handler the body.
    var view = new BufferedRequest(request, body, settings.multipart());
    return Fingerprints.sha256(
        settings.fingerprint().apply(view, body.bytes().clone()).getBytes(UTF_8));
  }

  /** A lease has its place until it has ended, and any recording is over. */
  private Leased acquire(Name name, Supplier<Leased> source) throws Refusal {
    places.take();
    Leased leased = null;
    try {
      leased = source.get();
      return leased;
    } catch (FingerprintMismatchException e) {
      throw new Refusal(Code.KEY_REUSED);
    } catch (TenureException e) {
      if (e.code().equals(Code.TOO_MANY_RUNNING.text())) {
        throw new Refusal(Code.TOO_MANY_RUNNING);
      }
      LOG.warn(name.scope() + ": could not get a lease, so the request was not processed: " + e);
      throw Refusal.ofCluster(e);
    } finally {
      if (leased instanceof Lease lease) {
        places.leaveWhenSettled(lease);
      } else {
        places.leave();
      }
    }
  }

  private Leased withFallback(
      Name name, Options options, String fingerprint, ReceiptOptions receipt) {
    DataSource database = settings.database().get();
    Leased leased = client.fallback().tryLease(name, options, database, receipt);
    // An operator has completed the record without a response, which would be a 409.
    return leased instanceof Replay replay
            && (replay.payload() == null || !StoredResponse.isKept(replay.payload()))
        ? client.fallback().find(name, fingerprint, database, receipt).orElse(replay)
        : leased;
  }
}
