package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HexFormat;
import java.util.UUID;

/** Derives keys for other services. Providers store them, so the derivation must never change. */
final class IdempotencyKeys {
  private static final byte[] NAMESPACE =
      HexFormat.of().parseHex("0f5fa07352055d699fd468006e777b0a");

  private IdempotencyKeys() {}

  /** Returns a version 5 UUID (RFC 9562), for which the JDK has no method. */
  static String derive(Name name, String step) {
    int keyBytes = name.key().getBytes(UTF_8).length;
    String text = name.scope() + ":" + keyBytes + ":" + name.key() + ":" + step;
    MessageDigest sha1 = sha1();
    sha1.update(NAMESPACE);
    byte[] hash = sha1.digest(text.getBytes(UTF_8));
    hash[6] = (byte) ((hash[6] & 0x0f) | 0x50);
    hash[8] = (byte) ((hash[8] & 0x3f) | 0x80);
    ByteBuffer halves = ByteBuffer.wrap(hash);
    return new UUID(halves.getLong(), halves.getLong()).toString();
  }

  private static MessageDigest sha1() {
    try {
      return MessageDigest.getInstance("SHA-1");
    } catch (NoSuchAlgorithmException e) {
      throw new IllegalStateException("every Java platform has SHA-1", e);
    }
  }
}
