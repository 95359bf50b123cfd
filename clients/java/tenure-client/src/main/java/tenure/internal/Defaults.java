package tenure.internal;

import java.time.Duration;

/** What all clients of Tenure share. A test keeps it equal to crates/api/tests/defaults.json. */
public final class Defaults {
  public static final Duration LEASE = Duration.ofSeconds(30);

  /** Heartbeats for each lease. */
  public static final int HEARTBEATS = 3;

  /** A holder gives up this part of its lease, because clocks may run at different rates. */
  public static final int MARGIN_PART = 10;

  public static final Duration WAIT_MAX = Duration.ofDays(1);
  public static final Duration REQUEST_WAIT_MAX = Duration.ofMinutes(1);
  public static final Duration TIMEOUT = Duration.ofSeconds(10);
  public static final Duration SEND_TIMEOUT = Duration.ofSeconds(4);
  public static final Duration DIAL_TIMEOUT = Duration.ofSeconds(1);
  public static final Duration PAUSE_MIN = Duration.ofMillis(10);
  public static final Duration PAUSE_MAX = Duration.ofMillis(500);
  public static final Duration RECORD_WITHIN = Duration.ofMinutes(5);

  private Defaults() {}
}
