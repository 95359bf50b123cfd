package tenure.spring.web;

import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import tenure.internal.Placeholders;

/**
 * Reads {@code Idempotency-Key}. The draft asks for a String of RFC 9651, which is in double
 * quotes. Most clients send the key alone. Both are the same key.
 */
final class KeyField {
  static final String DEFAULT_NAME = "Idempotency-Key";

  /** The form of a field's name, and of an authentication scheme. */
  static final String TOKEN = "[!#$%&'*+.^_`|~0-9A-Za-z-]+";

  private static final int MAX_LENGTH = 255;

  // The quantifiers of groups are possessive: greedy ones recurse, and a long field would overflow
  // the stack.
  private static final String STRING = "\"(?:[ !#-\\[\\]-~]|\\\\[\"\\\\])*+\"";
  private static final String VALUE =
      String.join(
          "|",
          STRING,
          "-?\\d{1,12}\\.\\d{1,3}",
          "@?-?\\d{1,15}",
          "[A-Za-z*][!#$%&'*+.^_`|~0-9A-Za-z:/-]*",
          ":[A-Za-z0-9+/=]*:",
          "\\?[01]",
          "%\"(?:[ !#$&-~]|%[0-9a-f]{2})*+\"");

  /** Parameters are checked but ignored, because the field defines none. */
  private static final Pattern QUOTED =
      Pattern.compile("(" + STRING + ")(?:; *[a-z*][a-z0-9_.*-]*(?:=(?:" + VALUE + "))?)*+");

  /** A comma, semicolon or quote means that fields were joined, or that a quoted key is broken. */
  private static final Pattern BARE = Pattern.compile("[!#-+\\--:<-~]*");

  private KeyField() {}

  /** The key in one or more fields. With {@code strict}, only the quoted form is a key. */
  static String read(List<String> fields, boolean strict) throws Refusal {
    if (fields.size() > 1) {
      throw malformed("the request has several Idempotency-Key headers");
    }
    String field = fields.get(0).trim();
    String key = strict || field.startsWith("\"") ? quoted(field) : bare(field);
    if (key.isEmpty() || key.length() > MAX_LENGTH) {
      throw malformed("it must have 1 to " + MAX_LENGTH + " characters");
    }
    if (key.isBlank()) {
      throw malformed("it must not be blank");
    }
    if (Placeholders.KEYS.contains(key)) {
      throw malformed(
          "it must not be a placeholder for a missing value, such as undefined or null");
    }
    return key;
  }

  private static String quoted(String field) throws Refusal {
    Matcher item = QUOTED.matcher(field);
    if (!item.matches()) {
      throw malformed("it must be a structured-field string, in double quotes: \"8e03978e-40d5\"");
    }
    return field.substring(1, item.end(1) - 1).replaceAll("\\\\(.)", "$1");
  }

  private static String bare(String field) throws Refusal {
    if (!BARE.matcher(field).matches()) {
      throw malformed(
          "it must be one key without spaces, commas, semicolons and quotes, 8e03978e-40d5, or a"
              + " structured-field string, \"8e03978e-40d5\"");
    }
    return field;
  }

  private static Refusal malformed(String detail) {
    return new Refusal(Code.KEY_MALFORMED, detail);
  }
}
