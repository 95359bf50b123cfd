package tenure;

import java.util.Objects;
import java.util.OptionalLong;

/**
 * The state of a lease, and the one pure function that changes it. The names are those of
 * docs/use/lease-endings.md. {@link Holding} applies the events.
 *
 * @param loss why the lease counts as lost, or null. Only a stored result clears it.
 * @param ending what the first {@link End} has chosen, or null. A result that is being recorded
 *     still completes the record.
 */
record LeaseState(Phase phase, Loss loss, Ending ending) {
  static final LeaseState GRANTED = new LeaseState(Phase.HELD, null, null);

  enum Phase {
    /** The action has no result, and nothing prevents a release. */
    HELD,
    /** The action has or may have had its effect. Unless a result is stored, the lease expires. */
    KEPT,
    /** The cluster has stored a result under this token. */
    COMPLETED,
    /** The record is deleted, or the release is being sent. */
    RELEASED,
    /** The lease has ended and the record stays, or the abandon is being sent. */
    ABANDONED,
    /** The cluster has said that the token no longer holds the record. */
    LOST
  }

  /** After {@code maxHold}, the lease counts as lost although the cluster may still hold it. */
  record Loss(LeaseLostException reason, boolean isPastMaxHold) {}

  sealed interface Event {}

  /** The events that carry no data. */
  enum Step implements Event {
    /** The action has called {@code keep()}, or has a result to record. */
    KEEP,
    /** No heartbeat was confirmed in time. */
    EXPIRE,
    /** The action has exceeded its {@code maxHold}. */
    MAX_HOLD,
    /** The cluster has confirmed a complete. */
    COMPLETE,
    /** A release is about to be sent. */
    RELEASE,
    /** An abandon is about to be sent. */
    ABANDON
  }

  /** A node has refused a heartbeat or a complete with {@code token}. */
  record Refused(LeaseLostException refusal, long token) implements Event {}

  /**
   * The action is over.
   *
   * @param hasReceipt whether a receipt exists, or may
   * @param wasAsked whether the action checks for an earlier run, which a release would hide
   * @param hasTimeLeft whether the last heartbeat still protects the lease
   */
  record End(
      Cause cause,
      Acquired grant,
      Options options,
      boolean hasReceipt,
      boolean wasAsked,
      boolean hasTimeLeft)
      implements Event {}

  LeaseState next(Event event) {
    if (event instanceof End end) {
      return ending == null ? new LeaseState(phase, loss, choose(end)) : this;
    }
    if (event == Step.COMPLETE) {
      return new LeaseState(Phase.COMPLETED, null, ending);
    }
    if (isConcluded()) {
      return this;
    }
    if (event instanceof Refused refused) {
      return after(refused);
    }
    return switch ((Step) event) {
      case KEEP -> in(Phase.KEPT);
      case EXPIRE, MAX_HOLD ->
          isLost()
              ? this
              : new LeaseState(phase, new Loss(reason("expired"), event == Step.MAX_HOLD), ending);
      case RELEASE -> in(Phase.RELEASED);
      case ABANDON -> in(Phase.ABANDONED);
      case COMPLETE -> throw new AssertionError("handled above");
    };
  }

  private LeaseState after(Refused refused) {
    LeaseLostException refusal = refused.refusal;
    boolean isOwn = refusal.currentToken().equals(OptionalLong.of(refused.token));
    // A heartbeat may hear of the holder's own complete.
    if (isOwn && refusal.reason().equals("completed")) {
      return in(Phase.COMPLETED);
    }
    // An abandoned record keeps the token, which can still complete it.
    return new LeaseState(
        isOwn ? phase : Phase.LOST, new Loss(refusal, isLost() && loss.isPastMaxHold), ending);
  }

  /** The rules of "Which one a client chooses", for all wrappers. */
  private Ending choose(End end) {
    boolean isOnlyPastMaxHold = isLost() && loss.isPastMaxHold && end.hasTimeLeft;
    if (phase != Phase.HELD || (isLost() && !isOnlyPastMaxHold) || end.cause == Cause.UNSURE) {
      return Ending.KEEP;
    }
    Ending onError = end.options.onError;
    if (isOnlyPastMaxHold) {
      return onError == Ending.KEEP ? Ending.KEEP : Ending.ABANDON;
    }
    Acquired grant = end.grant;
    if (end.options.lock != null && (end.cause == Cause.FAILED || end.cause == Cause.CUT_OFF)) {
      return grant.manual() || end.hasReceipt ? Ending.ABANDON : Ending.RELEASE;
    }
    Ending chosen =
        switch (end.cause) {
          case LEFT -> Ending.RELEASE;
          case UNSURE -> Ending.KEEP;
          case CUT_OFF -> Ending.ABANDON;
          case FAILED ->
              Objects.requireNonNullElse(
                  onError,
                  grant.mayHaveRun() || grant.manual() || end.wasAsked
                      ? Ending.ABANDON
                      : Ending.RELEASE);
          case NOT_BEGUN -> grant.mayHaveRun() ? Ending.ABANDON : Ending.RELEASE;
        };
    return chosen == Ending.RELEASE && end.hasReceipt ? Ending.ABANDON : chosen;
  }

  private LeaseState in(Phase next) {
    return new LeaseState(next, loss, ending);
  }

  boolean isLost() {
    return loss != null;
  }

  /** Whether nothing is left to end. */
  boolean isConcluded() {
    return phase != Phase.HELD && phase != Phase.KEPT;
  }

  /** Whether the record is complete with this token, and the lease was not lost before that. */
  boolean isCompleted() {
    return phase == Phase.COMPLETED && !isLost();
  }

  /** Throws unless the lease still protects its action. */
  void check(long token) {
    if (isLost()) {
      throw loss.reason.copy();
    }
    if (phase == Phase.COMPLETED) {
      throw new LeaseLostException("completed", OptionalLong.of(token));
    }
    if (isConcluded()) {
      throw reason(phase == Phase.RELEASED ? "released" : "abandoned");
    }
  }

  private static LeaseLostException reason(String why) {
    return new LeaseLostException(why, OptionalLong.empty());
  }
}
