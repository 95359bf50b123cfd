package tenure.driver;

import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import tenure.CallInterruptedException;
import tenure.Consumed;
import tenure.InProgressException;
import tenure.ItemOutcome;
import tenure.LockHolder;
import tenure.NotRecordedException;
import tenure.OutcomeUnknownException;
import tenure.Outcomes;
import tenure.ResultNotEncodableException;
import tenure.ResultTooLargeException;
import tenure.RetryLaterException;
import tenure.TenureException;
import tenure.UnsureException;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/** The lines that end steps. */
final class Reports {
  private Reports() {}

  static ObjectNode of(String outcome) {
    return Driver.JSON.createObjectNode().put("outcome", outcome);
  }

  static ObjectNode of(String outcome, Step step, Object value) {
    return of(outcome).put("value", Values.write(step.type(), value));
  }

  static ObjectNode of(Consumed done) {
    return done.ran() ? of("ran").put("recorded", done.recorded()) : of("replayed");
  }

  static ObjectNode of(Step step, Outcomes<Object> outcomes) {
    ObjectNode line = of("ok").put("commit", outcomes.committable());
    ArrayNode items = line.putArray("items");
    for (ItemOutcome<Object> item : outcomes.items()) {
      String status = item.status().name().toLowerCase(Locale.ROOT);
      boolean isHeld = item.status() == ItemOutcome.Status.IN_PROGRESS;
      items.add(
          item.error()
              .filter(error -> !isHeld)
              .map(error -> of(step, error))
              .orElseGet(() -> of(status, step, item.value())));
    }
    return line;
  }

  static ObjectNode of(Step step, Throwable error) {
    String message =
        Stream.iterate(error, Objects::nonNull, Throwable::getCause)
            .map(Throwable::toString)
            .collect(Collectors.joining(": "));
    ObjectNode line = classify(step, error).put("message", message);
    if (error instanceof OutcomeUnknownException unknown) {
      unknown.attempt().ifPresent(attempt -> line.put("attempt", attempt));
    }
    return line;
  }

  static ObjectNode seen(Step step, Optional<LockHolder> holder) {
    return Driver.JSON
        .createObjectNode()
        .put("id", step.id())
        .putPOJO(
            "seen",
            holder.map(it -> Map.of("token", it.token(), "holder", it.holder())).orElse(null));
  }

  private static ObjectNode classify(Step step, Throwable error) {
    if (error instanceof RetryLaterException later) {
      return of("retry_later")
          .put("delay_ms", later.delay().toMillis())
          .set("cause", classify(step, later.getCause()).get("outcome"));
    } else if (error instanceof InterruptedException
        || error instanceof CancellationException
        || error instanceof CallInterruptedException
        || error.getCause() instanceof CallInterruptedException) {
      return of("cancelled");
    } else if (error instanceof Gates.Thrown || error instanceof UnsureException) {
      return of("failed");
    } else if (error instanceof InProgressException held) {
      return of("in_progress").put("expired", held.inProgress().expired());
    } else if (error instanceof ResultNotEncodableException) {
      return of("unencodable");
    } else if (error instanceof NotRecordedException ran) {
      return of(
          ran instanceof ResultTooLargeException ? "too_large" : "not_recorded", step, ran.value());
    }
    return of(
        switch (error instanceof TenureException known ? known.code() : "") {
          case "fingerprint_mismatch" -> "mismatch";
          case "lease_lost" -> "lost";
          case "result_not_kept" -> "not_kept";
          case "result_unreadable" -> "unreadable";
          case "invalid_argument", "already_complete", "version_not_finalized" -> "refused";
          case "unavailable" -> "unavailable";
          case "outcome_unknown" -> "unknown";
          default -> "error";
        });
  }
}
