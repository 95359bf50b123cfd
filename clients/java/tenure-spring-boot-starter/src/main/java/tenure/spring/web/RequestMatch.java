package tenure.spring.web;

import java.time.Duration;
import java.util.List;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.springframework.util.function.SingletonSupplier;
import tenure.Cause;
import tenure.FingerprintMismatchException;
import tenure.InProgress;
import tenure.Lease;
import tenure.Leased;
import tenure.Options;

/**
 * Acquires a request's record, which may hold another fingerprint of the same request: the hash of
 * a multipart body's bytes, or that of the path with its trailing slash added or removed.
 */
final class RequestMatch {
  private static final int TRIES = 3;

  private final RequestIdentity identity;
  private final String fingerprint;

  /**
   * The fingerprints with the other slash, the usual one first. Empty with a custom fingerprint.
   */
  private final Supplier<List<String>> otherSlash;

  RequestMatch(RequestIdentity identity, String fingerprint, boolean isCustom) {
    this.identity = identity;
    this.fingerprint = fingerprint;
    otherSlash =
        SingletonSupplier.of(() -> isCustom ? List.of() : hashesOf(identity.withOtherSlash()));
  }

  private static List<String> hashesOf(RequestIdentity request) {
    return request.isMultipart()
        ? List.of(request.fingerprint(), request.ofBytes())
        : List.of(request.fingerprint());
  }

  /** All fingerprints with which a receipt replays for this request. */
  String[] all() {
    return Stream.concat(Stream.of(fingerprint, identity.ofBytes()), otherSlash.get().stream())
        .toArray(String[]::new);
  }

  /** Throws a {@link FingerprintMismatchException} if the record belongs to another request. */
  Leased acquire(Function<Options, Leased> source, Options options) {
    Options own = options.fingerprint(fingerprint);
    for (int tries = 1; tries < TRIES; tries++) {
      Leased leased = tryAcquire(source, own);
      if (leased != null) {
        return leased;
      }
    }
    return source.apply(own);
  }

  /** Returns null if the record has changed between two acquires. */
  private Leased tryAcquire(Function<Options, Leased> source, Options own) {
    Leased leased;
    try {
      leased = source.apply(own);
    } catch (FingerprintMismatchException mismatch) {
      String stored = mismatch.stored();
      if (identity.ofBytes().equals(stored)) {
        return source.apply(own.fingerprint(stored));
      }
      if (!otherSlash.get().contains(stored)) {
        throw mismatch;
      }
      return lookUp(source, own.fingerprint(stored));
    }
    // A record in progress does not name its fingerprint. A multipart request gets 409 anyway.
    if (leased instanceof InProgress held
        && held.fingerprintDiffers()
        && !identity.isMultipart()
        && !otherSlash.get().isEmpty()) {
      return lookUp(source, own.fingerprint(otherSlash.get().get(0)).waitUpTo(Duration.ZERO));
    }
    return leased;
  }

  /**
   * The handler must not run under the other path's fingerprint, should the record have vanished.
   */
  private Leased lookUp(Function<Options, Leased> source, Options other) {
    try {
      Leased leased = source.apply(other);
      if (leased instanceof Lease lease) {
        lease.end(Cause.NOT_BEGUN);
        return null;
      }
      return leased;
    } catch (FingerprintMismatchException mismatch) {
      if (fingerprint.equals(mismatch.stored())) {
        return null;
      }
      throw mismatch;
    }
  }
}
