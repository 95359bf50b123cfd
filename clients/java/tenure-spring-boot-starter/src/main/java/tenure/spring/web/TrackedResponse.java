package tenure.spring.web;

import jakarta.servlet.http.Cookie;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import tenure.spring.web.HandlerResponse.Header;

/** Tells the header fields that a handler sets from those of outer filters. */
abstract class TrackedResponse extends HttpServletResponseWrapper {
  /** For each name that the handler has used, the values from before that. */
  private final Map<String, List<String>> outer =
      Collections.synchronizedMap(new LinkedHashMap<>());

  private volatile long declaredLength = -1;
  private volatile Locale locale;

  TrackedResponse(HttpServletResponse response) {
    super(response);
  }

  abstract void afterChange();

  /** The handler's {@code Content-Length}, or -1. */
  final long declaredLength() {
    return declaredLength;
  }

  final void forgetLength() {
    declaredLength = -1;
  }

  final void track(String name) {
    outer.computeIfAbsent(name.toLowerCase(Locale.ROOT), lower -> List.copyOf(getHeaders(name)));
  }

  final List<Header> ownHeaders() {
    List<Header> own = new ArrayList<>();
    // Some containers list neither the type nor the locale among the fields.
    if (getContentType() != null) {
      own.add(new Header("content-type", getContentType()));
    }
    if (locale != null && !outer.containsKey("content-language")) {
      own.add(new Header("content-language", locale.toLanguageTag()));
    }
    outer.forEach((name, before) -> {
      List<String> values = new ArrayList<>(getHeaders(name));
      before.forEach(values::remove);
      if (!name.equals("content-type")) {
        values.forEach(value -> own.add(new Header(name, value)));
      }
    });
    return own;
  }

  /** Resets the real response, but for the fields of outer filters. */
  final void resetToOuter() {
    Map<String, List<String>> kept = new LinkedHashMap<>();
    for (String name : getHeaderNames()) {
      kept.put(name.toLowerCase(Locale.ROOT), List.copyOf(getHeaders(name)));
    }
    kept.putAll(outer);
    kept.keySet().removeAll(List.of("content-type", "content-length"));
    super.reset();
    kept.forEach((name, values) -> values.forEach(value -> super.addHeader(name, value)));
  }

  private void change(String name, Runnable change) {
    if (!isCommitted()) {
      if (name != null) {
        track(name);
      }
      change.run();
      afterChange();
    }
  }

  private void changeField(String name, Object value, Runnable change) {
    change(name, change);
    if ("content-length".equalsIgnoreCase(name) && !isCommitted()) {
      String text = String.valueOf(value);
      declaredLength = text.matches("\\d{1,18}") ? Long.parseLong(text) : -1;
    }
  }

  @Override
  public void reset() {
    super.reset();
    outer.clear();
    locale = null;
    forgetLength();
  }

  @Override
  public void setStatus(int status) {
    change(null, () -> super.setStatus(status));
  }

  @Override
  public void setHeader(String name, String value) {
    changeField(name, value, () -> super.setHeader(name, value));
  }

  @Override
  public void addHeader(String name, String value) {
    changeField(name, value, () -> super.addHeader(name, value));
  }

  @Override
  public void setIntHeader(String name, int value) {
    changeField(name, value, () -> super.setIntHeader(name, value));
  }

  @Override
  public void addIntHeader(String name, int value) {
    changeField(name, value, () -> super.addIntHeader(name, value));
  }

  @Override
  public void setDateHeader(String name, long date) {
    change(name, () -> super.setDateHeader(name, date));
  }

  @Override
  public void addDateHeader(String name, long date) {
    change(name, () -> super.addDateHeader(name, date));
  }

  @Override
  public void addCookie(Cookie cookie) {
    change("set-cookie", () -> super.addCookie(cookie));
  }

  @Override
  public void setContentType(String type) {
    change(null, () -> super.setContentType(type));
  }

  @Override
  public void setContentLength(int length) {
    setContentLengthLong(length);
  }

  @Override
  public void setContentLengthLong(long length) {
    changeField("content-length", length, () -> super.setContentLengthLong(length));
  }

  @Override
  public void setLocale(Locale given) {
    change(
        null,
        () -> {
          super.setLocale(given);
          locale = given;
        });
  }
}
