package tenure.internal;

import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * Decides when an overdue request leaves its address. It does no I/O and reads no clock. {@link
 * OverdueWatch} serializes the calls, and sends the probes.
 *
 * <p>A delay alone never causes a second write. A request is resent only if the leader has changed
 * and a later request has overtaken it, or if its address responds to no probe while another
 * address does. All clients play the cases in crates/api/tests/overdue.json.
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

  /** How long connections stay in doubt after a leader change, or after an address was left. */
  static final long DOUBT = 60 * Time.SECOND;

  /** How long the home node gets to hand a request back after a leader change. */
  private static final long HOME_STAY = Time.SECOND;

  private static final long NEVER = Long.MIN_VALUE / 2;

  private final Map<Address, Peer> peers = new HashMap<>();
  private long delay = MIN_DELAY;
  private String leader = "";
  private String previousLeader = "";
  private long leaderLeftAt = NEVER;
  private long namedBySendAt = NEVER;
  private long changedAt = NEVER;
  private long droppedAt = NEVER;
  private long latestAnsweredSendAt = NEVER;
  private long askedAt = NEVER;

  /** How often the leader has changed: so far, and up to the last drop of the idle connections. */
  private int changes;

  private int dropped;

  /** How many peers have a probe without a response, and are not found silent yet. */
  private int suspects;

  /** What to do about a request. */
  enum Step {
    WAIT,
    /** Probe another endpoint. */
    ASK,
    /** Probe another endpoint, and also the request's own address. */
    ASK_AND_PROBE,
    LEAVE
  }

  /** A request without a response. */
  static final class Pending {
    final Address address;
    final long sentAt;
    final boolean isWait;

    /** When the next look is due. */
    long lookAt;

    /** Whether it goes to the home node. */
    boolean isHome;

    private final long overdueAt;

    /** How many leader changes are known to be older than its connection. */
    private int changes;

    private boolean wasExcused;

    private Pending(Address address, boolean isWait, long sentAt, long delay) {
      this.address = address;
      this.isWait = isWait;
      this.sentAt = sentAt;
      overdueAt = sentAt + delay;
      lookAt = overdueAt;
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

    boolean isSuspect() {
      return probedAt != NEVER && !isSilent;
    }
  }

  Pending request(Address address, boolean isWait, long now) {
    Pending request = new Pending(address, isWait, now, delay);
    // The JDK does not tell which connection a request gets, so until a drop it may be an old one.
    // Only a balancer can hide the old leader behind an address.
    boolean mayBeOld = dropped != changes && now - changedAt < DOUBT && !address.hasName(leader);
    request.changes = mayBeOld ? dropped : changes;
    return request;
  }

  /**
   * Whether a request that leaves is the first since a leader change. It then drops the idle
   * connections: behind a balancer, any of them may lead to the old leader.
   */
  boolean drops(long now) {
    if (dropped == changes) {
      return false;
    }
    dropped = changes;
    droppedAt = now;
    return true;
  }

  /** How long a dial runs before others start beside it. */
  long headStart(Address address) {
    return Math.max(MIN_DELAY, 2 * peer(address).setup);
  }

  /** Notes how long a response took. A wait says nothing about the cluster's speed. */
  void answered(Pending request, long now) {
    if (!request.isWait) {
      delay = Math.clamp((now - request.sentAt) * 3 / 2, MIN_DELAY, MAX_DELAY);
    }
  }

  /** Notes how long the first response on a connection took. */
  void connected(Address address, long setup) {
    peer(address).setup = setup;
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
    changes++;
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
    // If nothing has overtaken the request, everything is slow, and a new connection would be too.
    boolean isOvertaken = latestAnsweredSendAt >= request.overdueAt;
    boolean staysHome = request.isHome && now - Math.max(request.sentAt, changedAt) < HOME_STAY;
    if (peer.isSilent || (!isParked && !staysHome && isOvertaken && request.changes != changes)) {
      doubt(request.address, now);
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

  /** After a stall of the client, the response may have arrived and not be read yet. */
  private static boolean isExcused(Pending pending, long now) {
    pending.wasExcused = !pending.wasExcused && now - pending.lookAt > 2 * MIN_GAP;
    if (pending.wasExcused) {
      pending.lookAt = now + MIN_GAP;
    }
    return pending.wasExcused;
  }

  private boolean mayAsk(Pending pending, long now) {
    long gap = Math.clamp((now - pending.sentAt) / 6, MIN_GAP, MAX_GAP);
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

  void doubt(Address address, long now) {
    peer(address).leftAt = now;
  }

  /** Whether a new connection to this address may lead to a silent node. */
  boolean isInDoubt(Address address, long now) {
    return now - Math.max(droppedAt, peer(address).leftAt) < DOUBT;
  }

  private Peer peer(Address address) {
    return peers.computeIfAbsent(address, absent -> new Peer());
  }
}
