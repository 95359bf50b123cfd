package tenure.internal;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import tenure.InvalidArgumentException;

/**
 * Selects the node for a send: the leader if it is known, else the next endpoint. Every node
 * forwards to the leader, so a wrong choice only costs a hop.
 */
final class Route {
  /** How long a leader's address is not preferred after it has failed. */
  private static final long HINT_REST = Time.SECOND;

  private static final long MAX_PROBE_BACKOFF = 30 * Time.SECOND;

  /** How long a node is skipped after it has missed a probe. */
  private static final long SILENT_REST = 3 * Time.SECOND;

  private final List<Address> configured;

  /** The configured endpoints, followed by the fallbacks of those that have failed. */
  private final List<Address> endpoints;

  private final boolean followsLeader;
  private final boolean tls;
  private final Map<Address, Long> unpreferredUntil = new HashMap<>();
  private final Map<Address, Long> restsUntil = new HashMap<>();
  private final Map<Address, Long> silentUntil = new HashMap<>();

  /** The HTTP address behind each endpoint that is an RPC port. */
  private final Map<Address, Address> http = new HashMap<>();

  /** The last pause of each leader's address whose probes fail. */
  private final Map<Address, Long> probeBackoff = new HashMap<>();

  private final Set<Address> probing = new HashSet<>();

  /** Whether a node of the cluster has ever responded. */
  volatile boolean hasResponded;

  private int next;
  private Address leader;
  private String leaderName;
  private String clusterId;
  private String incarnation = "";

  Route(Settings settings) {
    List<String> given = Text.list(String.join(",", settings.endpoints()));
    if (given.isEmpty()) {
      throw new InvalidArgumentException("endpoints", "pass an address, or set TENURE_ENDPOINTS");
    }
    tls = settings.tls() != null || settings.credential() != null;
    configured = given.stream().map(endpoint -> Address.parse(endpoint, tls)).toList();
    endpoints = new ArrayList<>(configured);
    if (settings.credential() != null && !endpoints.stream().allMatch(Address::tls)) {
      throw new InvalidArgumentException(
          "endpoints", "a credential is not sent over http://: use https://");
    }
    // Behind a gateway, the leader's address is of no use.
    followsLeader =
        settings.followLeader()
            && given.stream().noneMatch(endpoint -> endpoint.matches("(?i)https://.*"));
    clusterId = settings.clusterId();
  }

  List<Address> configured() {
    return configured;
  }

  synchronized List<Address> endpoints() {
    return List.copyOf(endpoints);
  }

  /** Whether the address may be a balancer before all nodes. */
  synchronized boolean isOnlyEndpoint(Address address) {
    return endpoints.size() == 1 && endpoints.get(0).equals(address);
  }

  /** The other addresses at which the cluster may respond. */
  synchronized List<Address> otherThan(Address address) {
    return Stream.concat(endpoints.stream().map(this::httpOf), Stream.ofNullable(leader))
        .filter(other -> !other.equals(address))
        .distinct()
        .toList();
  }

  /** Replaces the fallbacks of a configured endpoint. */
  synchronized void setFallbacks(Address endpoint, List<Address> fallbacks) {
    for (Address known : endpoints()) {
      if (known.withoutIp().equals(endpoint) && !fallbacks.contains(known)) {
        discardFallback(known);
      }
    }
    fallbacks.stream().filter(found -> !endpoints.contains(found)).forEach(endpoints::add);
  }

  /** Does nothing for an address that is not a fallback. */
  synchronized void discardFallback(Address address) {
    int index = address.ip() == null ? -1 : endpoints.indexOf(address);
    if (index >= 0) {
      endpoints.remove(index);
      next = (index < next ? next - 1 : next) % endpoints.size();
    }
  }

  synchronized Address httpOf(Address endpoint) {
    return http.getOrDefault(endpoint, endpoint);
  }

  /** The first node that has not asked for a pause, or whose pause ends first. */
  synchronized Address pick() {
    Address best = leader;
    for (int turn = 0; turn < endpoints.size() && (best == null || rest(best) > 0); turn++) {
      Address other = httpOf(endpoints.get((next + turn) % endpoints.size()));
      if (best == null || rest(other) < rest(best)) {
        best = other;
      }
    }
    return best;
  }

  /** For how much longer every node has asked for a pause. */
  synchronized long rest() {
    return restsUntil.isEmpty() ? 0 : rest(pick());
  }

  private long rest(Address address) {
    Long until = restsUntil.get(address);
    return until == null ? 0 : Math.max(0, until - Time.now());
  }

  /** An answer has named the leader. Returns its address if that is to be probed now, or null. */
  synchronized Address startProbe(String name) {
    Address address = followsLeader && !name.equals(leaderName) ? named(name) : null;
    boolean isDue = address != null && unpreferredUntil.getOrDefault(address, 0L) <= Time.now();
    return isDue && probing.add(address) ? address : null;
  }

  /** Requests go to a leader only after it has answered a probe. */
  synchronized void endProbe(String name, Address address, boolean isReachable) {
    probing.remove(address);
    if (isReachable) {
      probeBackoff.remove(address);
      leader = address;
      leaderName = name;
    } else {
      long pause =
          probeBackoff.merge(
              address, HINT_REST, (last, first) -> Math.min(2 * last, MAX_PROBE_BACKOFF));
      unpreferredUntil.put(address, Time.now() + pause);
    }
  }

  /** Stores the HTTP address behind an RPC port. Returns whether that leads on. */
  synchronized boolean introduce(Address rpc, String name) {
    Address address = named(name);
    if (address == null || address.equals(rpc)) {
      return false;
    }
    http.put(rpc, address);
    return true;
  }

  /** Goes on with another endpoint. This one gets no requests for {@code rest}. */
  synchronized void leave(Address address, long rest) {
    unpreferredUntil.put(address, Time.now() + HINT_REST);
    if (rest > 0) {
      restsUntil.put(address, Time.now() + rest);
    }
    if (address.equals(leader)) {
      leader = null;
      leaderName = null;
    }
    Address endpoint = endpoints.get(next);
    if (address.equals(endpoint) || address.equals(http.get(endpoint))) {
      next = successor();
    }
    // The node may come back with another one.
    http.values().removeIf(address::equals);
  }

  /** The next endpoint that has not missed a probe, or else simply the next endpoint. */
  private int successor() {
    for (int turn = 1; turn < endpoints.size(); turn++) {
      int index = (next + turn) % endpoints.size();
      if (silentUntil.getOrDefault(endpoints.get(index), 0L) <= Time.now()) {
        return index;
      }
    }
    return (next + 1) % endpoints.size();
  }

  /** Skips a node that has missed a probe, when a call looks for another endpoint. */
  synchronized void avoid(Address address) {
    for (Address endpoint : endpoints) {
      if (address.equals(httpOf(endpoint))) {
        silentUntil.put(endpoint, Time.now() + SILENT_REST);
      }
    }
  }

  /**
   * Whether a node is of the right cluster. If none is configured, the first that is reached is. A
   * restore makes an incarnation of a later generation, such as "2-9f2c04e1". The client follows
   * it, and takes no earlier one after that.
   */
  synchronized boolean belongs(String itsCluster, String itsIncarnation) {
    if (clusterId == null) {
      clusterId = itsCluster;
    }
    boolean isCurrent =
        incarnation.isEmpty()
            || incarnation.equals(itsIncarnation)
            || generation(itsIncarnation) > generation(incarnation);
    if (!isCurrent || !clusterId.equals(itsCluster)) {
      return false;
    }
    incarnation = itsIncarnation;
    return true;
  }

  synchronized boolean mayBeCluster(String id) {
    return clusterId == null || clusterId.equals(id);
  }

  private static long generation(String incarnation) {
    return incarnation.matches("[0-9]{1,18}-.*")
        ? Long.parseLong(incarnation.substring(0, incarnation.indexOf('-')))
        : -1;
  }

  /** Reads the {@code host:port} that a node has named. A node cannot turn TLS off. */
  Address named(String name) {
    try {
      return name.contains("://") ? null : Address.parse(name, tls);
    } catch (InvalidArgumentException error) {
      return null;
    }
  }
}
