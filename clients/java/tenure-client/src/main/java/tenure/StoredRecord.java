package tenure;

import java.time.Duration;
import java.util.Optional;

/** A record, as a read has seen it. */
public sealed interface StoredRecord {
  long token();

  String holder();

  Optional<String> fingerprint();

  At at();

  /** A record in progress. Its lease may have run out. */
  record Held(
      long token,
      String holder,
      Optional<String> fingerprint,
      long acquiredMs,
      long leaseUntilMs,
      Duration leaseLeft,
      long ttlUntilMs,
      At at)
      implements StoredRecord {}

  /** A complete record. {@code payload} is null if it has no result. */
  record Complete(
      long token,
      String holder,
      Optional<String> fingerprint,
      Payload payload,
      long completedMs,
      long expiresMs,
      At at)
      implements StoredRecord {}
}
