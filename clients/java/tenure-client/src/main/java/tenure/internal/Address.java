package tenure.internal;

import java.net.IDN;
import java.net.Inet6Address;
import java.net.InetAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.URI;
import java.net.URISyntaxException;
import java.net.UnknownHostException;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.regex.Pattern;
import tenure.InvalidArgumentException;

/**
 * Where a node listens. An IPv6 host has its brackets.
 *
 * @param ip null for the host's first IP address, or else a fallback: another of its addresses
 */
public record Address(String host, int port, boolean tls, InetAddress ip) {
  private static final Pattern NAME = Pattern.compile("[\\p{IsAlphabetic}\\p{N}._-]+");

  /**
   * Reads {@code host:port}, {@code http://host[:port]} or {@code https://host[:port]}.
   *
   * @param tls whether the first of these forms means TLS
   */
  static Address parse(String endpoint, boolean tls) {
    String text = Text.trim(endpoint);
    int end = text.indexOf("://");
    String scheme = end < 0 ? "" : text.substring(0, end).toLowerCase(Locale.ROOT);
    String rest = (end < 0 ? text : text.substring(end + 3)).replaceFirst("/+$", "");
    if (rest.contains("@")) {
      throw wrong("…" + rest.substring(rest.lastIndexOf('@')), "has a user name");
    }
    if (end >= 0 && !scheme.matches("https?")) {
      throw wrong(text, "has another scheme");
    }
    if (rest.matches("(?s).*[/?#].*")) {
      throw wrong(text, "has a path");
    }
    int colon = rest.endsWith("]") ? -1 : rest.lastIndexOf(':');
    String host = colon < 0 ? rest : rest.substring(0, colon);
    checkHost(text, host);
    boolean isTls = end < 0 ? tls : scheme.equals("https");
    if (colon < 0) {
      if (end < 0) {
        throw wrong(text, "has no port");
      }
      return new Address(host, isTls ? 443 : 80, isTls, null);
    }
    String port = rest.substring(colon + 1);
    if (!port.matches("0*[0-9]{1,5}") || Integer.parseInt(port) > 65535) {
      throw wrong(text, "has a port that is not a number from 0 to 65535");
    }
    return new Address(host, Integer.parseInt(port), isTls, null);
  }

  private static void checkHost(String endpoint, String host) {
    if (host.isEmpty()) {
      throw wrong(endpoint, "has no host");
    }
    if (!NAME.matcher(host).matches() && !(host.startsWith("[") && isOfUri(host))) {
      throw wrong(
          endpoint,
          host.matches("[:\\p{XDigit}]+")
              ? "needs brackets around an IPv6 address, as in [::1]:7601"
              : "has a host that is not a valid name or IP address");
    }
  }

  private static boolean isOfUri(String host) {
    try {
      return new URI("http://" + host).getHost() != null;
    } catch (URISyntaxException error) {
      return false;
    }
  }

  private static InvalidArgumentException wrong(String endpoint, String why) {
    return new InvalidArgumentException(
        "endpoints",
        "\""
            + endpoint
            + "\" "
            + why
            + "; it must be host:port, http://host:port or https://host:port");
  }

  /**
   * The JDK's client takes no name with an underscore, which containers often have. Such a node is
   * reached by its IP address.
   */
  URI uri(String path) throws UnknownHostException {
    String name = ip == null ? host : literal(ip);
    if (!isOfUri(name)) {
      name = asciiHost();
      if (!isOfUri(name)) {
        name = literal(InetAddress.getByName(name));
      }
    }
    return URI.create((tls ? "https://" : "http://") + name + ":" + port + path);
  }

  String asciiHost() {
    return IDN.toASCII(host);
  }

  private static String literal(InetAddress ip) {
    return ip instanceof Inet6Address ? "[" + ip.getHostAddress() + "]" : ip.getHostAddress();
  }

  /** Whether this is the {@code host:port} that a node has named. */
  boolean hasName(String name) {
    return name.equalsIgnoreCase(host + ":" + port)
        || (ip != null && name.equals(literal(ip) + ":" + port));
  }

  Address withoutIp() {
    return new Address(host, port, tls, null);
  }

  /**
   * Resolves the host's other IP addresses, because the JDK's client only dials the first. There
   * are none for a name that this client rejects, or that an HTTP proxy resolves.
   */
  List<Address> fallbacks() {
    try {
      ProxySelector proxies = ProxySelector.getDefault();
      if (!isOfUri(asciiHost())
          || (proxies != null
              && proxies.select(uri("/")).stream().anyMatch(it -> it.type() == Proxy.Type.HTTP))) {
        return List.of();
      }
      return Arrays.stream(InetAddress.getAllByName(asciiHost()))
          .distinct()
          .skip(1)
          .map(other -> new Address(host, port, tls, other))
          .toList();
    } catch (UnknownHostException | IllegalArgumentException unresolvable) {
      return List.of();
    }
  }

  @Override
  public String toString() {
    String endpoint = (tls ? "https://" : "http://") + host + ":" + port;
    return ip == null ? endpoint : endpoint + " at " + literal(ip);
  }
}
