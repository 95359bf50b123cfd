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
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import tenure.FingerprintMismatchException;
import tenure.Fingerprints;
import tenure.InProgress;
import tenure.InvalidArgumentException;
import tenure.Lease;
import tenure.Leased;
import tenure.Name;
import tenure.Options;
import tenure.Replay;
import tenure.Tenure;
import tenure.TenureException;

/** Decides whether a request is refused, replayed or run. */
final class Gate {
  private static final Log LOG = LogFactory.getLog(IdempotencyFilter.class);

  private final Tenure client;
  private final Settings settings;
  private final Places places;
  private final Answers answers;

  Gate(Tenure client, Settings settings, Places places) {
    this.client = client;
    this.settings = settings;
    this.places = places;
    this.answers = new Answers(settings);
  }

  boolean covers(HttpServletRequest request) {
    return Endpoint.of(request).covers(request, settings);
  }

  Name nameOf(String principal, String key) {
    return new Name(settings.service() + "." + Fingerprints.sha256(principal.getBytes(UTF_8)), key);
  }

  /**
   * The exchange in which the handler is to run, or none if the request has been answered. What a
   * callback throws, this throws, and nothing is held then.
   */
  Optional<Exchange> admit(HttpServletRequest request, HttpServletResponse response)
      throws IOException {
    try {
      String key = key(request);
      Name name = nameOf(principal(request), key);
      RequestBody body = body(request);
      RequestIdentity identity = identify(request, body);
      String fingerprint = fingerprint(request, body, identity);
      Options options = Endpoint.of(request).options(settings.options()).fingerprint(fingerprint);
      Leased leased = acquire(name, options, identity);
      if (leased instanceof Lease lease) {

        var buffered = new BufferedRequest(request, body, settings.multipart());
        return Optional.of(new Exchange(lease, settings, answers, buffered, response));
      }
      if (leased instanceof InProgress held) {
        // The holder of a multipart request may have hashed its bytes, with another boundary.
        boolean differs = held.fingerprintDiffers() && !identity.isMultipart();
        throw differs ? new Refusal(Code.KEY_REUSED) : Refusal.inProgress(held);
      }
      answers.replay(((Replay) leased).payload(), request, response);
    } catch (Refusal refusal) {
      answers.refuse(refusal, response);
    }
    return Optional.empty();
  }

  private String key(HttpServletRequest request) throws Refusal {
    List<String> fields = Collections.list(request.getHeaders(settings.header()));
    if (fields.isEmpty()) {
      throw new Refusal(Code.KEY_MISSING);
    }
    return KeyField.read(fields, settings.strict());
  }

  private String principal(HttpServletRequest request) throws Refusal {
    Object given = settings.principal().apply(request);
    Object principal = given instanceof Principal named ? named.getName() : given;
    if (principal == null || "".equals(principal)) {
      throw new Refusal(Code.NO_PRINCIPAL);
    }
    // The text of any other value may be that of another principal, too.
    if ((principal instanceof String text && UTF_8.newEncoder().canEncode(text))
        || principal instanceof Integer
        || principal instanceof Long
        || principal instanceof BigInteger
        || principal instanceof UUID) {
      return principal.toString();
    }
    LOG.error(
        "a principal must be valid text, an integer, a UUID or a Principal, and this "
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
  private Leased acquire(Name name, Options options, RequestIdentity identity) throws Refusal {
    places.take();
    Leased leased = null;
    try {
      leased = tryLease(name, options, identity);
      return leased;
    } catch (FingerprintMismatchException e) {
      throw new Refusal(Code.KEY_REUSED);
    } catch (TenureException e) {
      LOG.warn(name.scope() + ": could not get a lease, so the request was not processed: " + e);
      throw new Refusal(
          e instanceof InvalidArgumentException ? Code.INTERNAL : Code.STORE_UNREACHABLE);
    } finally {
      if (leased instanceof Lease lease) {
        var unused = lease.settled().whenComplete((done, error) -> places.leave());
      } else {
        places.leave();
      }
    }
  }

  private Leased tryLease(Name name, Options options, RequestIdentity identity) {
    try {
      return client.tryLease(name, options);
    } catch (FingerprintMismatchException e) {
      if (!identity.ofBytes().equals(e.stored())) {
        throw e;
      }
      return client.tryLease(name, options.fingerprint(e.stored()));
    }
  }
}
