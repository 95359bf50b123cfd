package tenure.internal;

import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * Decides when an overdue request or dial leaves its address. It does no I/O and reads no clock.
 * {@link OverdueWatch} serializes the calls, and sends the probes.
 *
 * <p>A delay alone never causes a second write. A request is resent only if the leader has changed
 * since its send, or if its address responds to no probe while another address does.
 */
final class Overdue {
  static final long MIN_DELAY = 250 * Time.MS;
  private static final long MAX_DELAY = Time.SECOND;

  /** The minimum time between two rounds of probes. It grows with a request's age. */
  static final long MIN_GAP = 50 * Time.MS;

  private static final long MAX_GAP = Time.SECOND;

  /** The minimum time that an address gets to respond to a probe. */
  private static final long SILENCE = 400 * Time.MS;

  /** A younger wait may be for a free record, and so is treated like any other request. */
  private static final long PARKED = 800 * Time.MS;

  private static final long PARKED_TICK = 200 * Time.MS;

  /** The header has no term, so for this long the previous leader's name may be old news. */
  private static final long RETURN = 5 * Time.SECOND;

  /** How long an address stays in doubt after a leader change, or after it was left. */
  static final long DOUBT = 60 * Time.SECOND;

  private static final long DOUBTED_DIAL = 100 * Time.MS;
  private static final long NEVER = Long.MIN_VALUE / 2;

  private final Map<Address, Peer> peers = new HashMap<>();
  private long delay = MIN_DELAY;
  private String leader = "";
  private String previousLeader = "";
  private long leaderLeftAt = NEVER;
  private long namedBySendAt = NEVER;
  private long changedAt = NEVER;
  private long latestAnsweredSendAt = NEVER;
  private long askedAt = NEVER;

  /** How many peers have a probe without a response, and are not found silent yet. */
  private int suspects;

  /** What to do about a request or a dial. */
  enum Step {
    WAIT,
    /** Probe another endpoint. */
    ASK,
    /** Probe another endpoint, and also the request's own address. */
    ASK_AND_PROBE,
    LEAVE
  }

  /** A request or a dial without a response. */
  static final class Pending {
    final Address address;
    final long sentAt;
    final boolean isWait;

    /** When the next look is due. */
    long lookAt;

    private boolean wasExcused;
    private boolean wasOvertaken;

    private Pending(Address address, boolean isWait, long sentAt, long delay) {
      this.address = address;
      this.isWait = isWait;
      this.sentAt = sentAt;
      lookAt = sentAt + delay;
    }
  }

  private static final class Peer {
    long respondedAt = NEVER;
    long askedAt = NEVER;
    long leftAt = NEVER;

    /** When the first probe since the last response was sent. */
    long probedAt = NEVER;

    boolean isSilent;
    long setup;

    /** Grows with each dial that is left, so that a slow but working address gets to respond. */
    long dialDelay;

    boolean isSuspect() {
      return probedAt != NEVER && !isSilent;
    }
  }

  Pending request(Address address, boolean isWait, long now) {
    return new Pending(address, isWait, now, delay);
  }

  Pending dial(Address address, long now) {
    Peer peer = peer(address);
    long least = isInDoubt(address, now) ? DOUBTED_DIAL : MIN_DELAY;
    return new Pending(
        address, false, now, Math.max(least, Math.max(2 * peer.setup, peer.dialDelay)));
  }

  /** Notes how long a response took. A wait says nothing about the cluster's speed. */
  void answered(Pending request, long now) {
    if (!request.isWait) {
      delay = Math.max(MIN_DELAY, Math.min(MAX_DELAY, (now - request.sentAt) * 3 / 2));
    }
  }

  /** Notes how long the first response on a connection took. */
  void connected(Address address, long setup) {
    Peer peer = peer(address);
    peer.setup = setup;
    peer.dialDelay = 0;
  }

  /**
   * Notes any response, with its {@code X-Tenure-Leader} or an empty string. Returns the name of
   * the leader that this shows to be replaced, or null.
   */
  String responded(Address address, long sentAt, String header, long now) {
    Peer peer = peer(address);
    suspects -= peer.isSuspect() ? 1 : 0;
    peer.respondedAt = now;
    peer.probedAt = NEVER;
    peer.isSilent = false;
    latestAnsweredSendAt = Math.max(latestAnsweredSendAt, sentAt);
    String replaced = header.isEmpty() || sentAt < namedBySendAt ? null : name(header, sentAt, now);
    if (suspects > 0) {
      peers.forEach((other, suspect) -> judge(other, suspect, sentAt));
    }
    return replaced;
  }

  private String name(String header, long sentAt, long now) {
    namedBySendAt = sentAt;
    if (header.equalsIgnoreCase(leader)) {
      return null;
    }
    boolean isReturn = header.equalsIgnoreCase(previousLeader) && now - leaderLeftAt < RETURN;
    previousLeader = leader;
    leader = header;
    leaderLeftAt = now;
    if (isReturn || previousLeader.isEmpty()) {
      return null;
    }
    changedAt = now;
    return previousLeader;
  }

  /** Only a request that was sent after the allowance counts, so a stalled client blames nobody. */
  private void judge(Address address, Peer peer, long answeredSendAt) {
    if (peer.isSuspect()
        && answeredSendAt >= peer.probedAt + Math.max(SILENCE, 2 * peer.setup)
        && !address.hasName(leader)) {
      peer.isSilent = true;
      suspects--;
    }
  }

  /** Decides about a request, and sets the time of its next look. */
  Step look(Pending request, long now) {
    if (isExcused(request, now)) {
      return Step.WAIT;
    }
    Peer peer = peer(request.address);
    boolean isParked = request.isWait && now - request.sentAt >= PARKED;
    if (peer.isSilent || (!isParked && changedAt > request.sentAt)) {
      peer.leftAt = now;
      return Step.LEAVE;
    }
    if (isParked) {
      request.lookAt = now + PARKED_TICK;
      return Step.WAIT;
    }
    if (!mayAsk(request, now)) {
      return Step.WAIT;
    }
    if (peer.probedAt != NEVER || now - peer.respondedAt < MIN_DELAY) {
      return Step.ASK;
    }
    peer.probedAt = now;
    suspects++;
    return Step.ASK_AND_PROBE;
  }

  /** As {@link #look}. A dial has sent no command, so any later response is enough to leave it. */
  Step lookAtDial(Pending dial, long now) {
    if (isExcused(dial, now)) {
      return Step.WAIT;
    }
    if (latestAnsweredSendAt <= dial.sentAt || dial.address.hasName(leader)) {
      return mayAsk(dial, now) ? Step.ASK : Step.WAIT;
    }
    if (!dial.wasOvertaken && !isInDoubt(dial.address, now)) {
      // In a slow client, both responses arrive at about the same time.
      dial.wasOvertaken = true;
      dial.lookAt = now + (now - dial.sentAt) / 3;
      return Step.WAIT;
    }
    Peer peer = peer(dial.address);
    peer.leftAt = now;
    peer.dialDelay = Math.min(MAX_DELAY, now - dial.sentAt);
    return Step.LEAVE;
  }

  /** After a stall of the client, the response may have arrived and not be read yet. */
  private static boolean isExcused(Pending pending, long now) {
    pending.wasExcused = !pending.wasExcused && now - pending.lookAt > 2 * MIN_GAP;
    if (pending.wasExcused) {
      pending.lookAt = now + MIN_GAP;
    }
    return pending.wasExcused;
  }

  private boolean mayAsk(Pending pending, long now) {
    long gap = Math.max(MIN_GAP, Math.min(MAX_GAP, (now - pending.sentAt) / 6));
    boolean isDue = now - askedAt >= gap;
    askedAt = isDue ? now : askedAt;
    pending.lookAt = now + Math.min(gap / 3, PARKED_TICK);
    return isDue;
  }

  /** Picks the address to ask: the one whose turn it is, unless it still owes a response. */
  Address choose(List<Address> others, long now) {
    Comparator<Peer> order =
        Comparator.<Peer, Boolean>comparing(
                peer -> peer.askedAt > peer.respondedAt && now - peer.askedAt < MAX_GAP)
            .thenComparingLong(peer -> peer.askedAt);
    Address chosen = others.stream().min(Comparator.comparing(this::peer, order)).orElseThrow();
    peer(chosen).askedAt = now;
    return chosen;
  }

  /** Whether a new connection to this address may lead to a silent node. */
  boolean isInDoubt(Address address, long now) {
    return now - Math.max(changedAt, peer(address).leftAt) < DOUBT;
  }

  private Peer peer(Address address) {
    return peers.computeIfAbsent(address, absent -> new Peer());
  }
}
