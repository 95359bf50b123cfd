package tenure.internal;

import static java.nio.charset.StandardCharsets.UTF_16;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import tenure.InvalidArgumentException;

/** Text and files as people write them. The cases are in crates/api/tests/input.json. */
public final class Text {
  /** The maximum length of a holder's name. */
  public static final int HOLDER_CHARACTERS = 128;

  private static final String SPACE = "\\p{IsWhite_Space}\\x{feff}";
  private static final Pattern SEPARATORS = Pattern.compile("[,;" + SPACE + "]+");
  private static final Pattern PADDING = Pattern.compile("\\A[" + SPACE + "]+|[" + SPACE + "]+\\z");
  private static final Pattern QUOTES = Pattern.compile("\\A[\"']+|[\"']+\\z");

  /** A NUL is valid UTF-8, but shows UTF-16 without a byte order mark. */
  private static final Pattern NOT_TEXT = Pattern.compile("[\\x00\\x{fffd}]");

  private Text() {}

  /** Refuses half a surrogate pair, which UTF-8 would turn into a question mark. */
  public static String wellFormed(String field, String text) {
    for (int at = 0; at < text.length(); at++) {
      if (Character.isSurrogate(text.charAt(at))
          && Character.isBmpCodePoint(text.codePointAt(at++))) {
        throw new InvalidArgumentException(field, "it is not valid Unicode");
      }
    }
    return text;
  }

  static String trim(String text) {
    return PADDING.matcher(text).replaceAll("");
  }

  /** Quotes are dropped because {@code docker --env-file} leaves them in a value. */
  static List<String> list(String text) {
    return SEPARATORS
        .splitAsStream(text)
        .map(item -> QUOTES.matcher(item).replaceAll(""))
        .filter(item -> !item.isEmpty())
        .toList();
  }

  /**
   * The text of a file: UTF-8, or UTF-16 after a byte order mark.
   *
   * @throws IllegalArgumentException with the first line that is neither
   */
  static String ofFile(byte[] file) {
    String text = decode(file);
    Matcher wrong = NOT_TEXT.matcher(text);
    if (wrong.find()) {
      long line = text.chars().limit(wrong.start()).filter(unit -> unit == '\n').count() + 1;
      throw new IllegalArgumentException(
          "line " + line + " is not UTF-8 text: save the file as UTF-8");
    }
    return text.replaceAll("(?md)^\\x{feff}+", "");
  }

  /** A PEM file in its strict form. The text between its blocks may have any encoding. */
  static String pem(byte[] file) {
    return decode(file)
        .replaceAll("[\\x00\\x{feff}\\x{fffd}]", "")
        .replace("----------BEGIN ", "-----\n-----BEGIN ")
        .lines()
        .map(Text::trim)
        .filter(line -> !line.isEmpty())
        .collect(Collectors.joining("\n", "", "\n"));
  }

  /** With U+FFFD for what cannot be decoded, and a line feed for each line end. */
  private static String decode(byte[] file) {
    int mark = file.length < 2 ? 0 : ByteBuffer.wrap(file).getChar();
    String text = new String(file, mark == 0xfffe || mark == 0xfeff ? UTF_16 : UTF_8);
    return text.replace("\r\n", "\n").replace('\r', '\n');
  }
}
