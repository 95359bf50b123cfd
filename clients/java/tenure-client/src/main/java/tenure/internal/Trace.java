package tenure.internal;

import java.lang.reflect.Method;
import java.util.function.Supplier;
import java.util.regex.Pattern;

/** W3C Trace Context. */
public final class Trace {
  private static final Pattern TRACEPARENT =
      Pattern.compile("[0-9a-f]{2}-(?!0{32})[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}");

  private Trace() {}

  /** Null unless the source gives a valid header. A fault of tracing must not fail a call. */
  public static String current(Supplier<String> source) {
    try {
      String header = source.get();
      return header != null && TRACEPARENT.matcher(header).matches() ? header : null;
    } catch (RuntimeException error) {
      return null;
    }
  }

  static boolean isSampled(String traceparent) {
    return (Character.digit(traceparent.charAt(traceparent.length() - 1), 16) & 1) == 1;
  }

  /** The current span of OpenTelemetry, if the program has that. This client does not need it. */
  public static Supplier<String> openTelemetry() {
    try {
      Class<?> span = Class.forName("io.opentelemetry.api.trace.Span");
      Method current = span.getMethod("current");
      Method context = span.getMethod("getSpanContext");
      Method traceId = context.getReturnType().getMethod("getTraceId");
      Method spanId = context.getReturnType().getMethod("getSpanId");
      Method isSampled = context.getReturnType().getMethod("isSampled");
      return () -> {
        try {
          Object now = context.invoke(current.invoke(null));
          return "00-"
              + traceId.invoke(now)
              + "-"
              + spanId.invoke(now)
              + ((Boolean) isSampled.invoke(now) ? "-01" : "-00");
        } catch (ReflectiveOperationException error) {
          return null;
        }
      };
    } catch (ReflectiveOperationException | LinkageError absent) {
      return () -> null;
    }
  }
}
