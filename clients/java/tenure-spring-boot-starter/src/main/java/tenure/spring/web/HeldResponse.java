package tenure.spring.web;

import jakarta.servlet.ServletOutputStream;
import jakarta.servlet.WriteListener;
import jakarta.servlet.http.HttpServletResponse;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.io.OutputStreamWriter;
import java.io.PrintWriter;
import java.io.Writer;
import java.nio.charset.Charset;
import java.time.Duration;
import java.util.concurrent.Executor;
import java.util.function.IntPredicate;
import java.util.stream.Stream;

/**
 * Holds the body of a response back until it is recorded. The handler notices nothing: the response
 * counts as committed when the real one would be, and its head cannot change after that.
 */
final class HeldResponse extends TrackedResponse {

  private enum State {
    HELD,
    /** The container makes the body, for {@code sendError}. */
    ERROR,
    /** The container has made the response, for {@code sendRedirect}. */
    REDIRECT,
    /** What is written goes to the client. */
    OPEN,
    /** The client has another answer. */
    REPLACED
  }

  private final int limit;
  private final long startedAt = System.nanoTime();
  private final Duration disconnectTimeout;

  /** Whether nothing may reach the client before a commit, also no redirect and no large body. */
  private final boolean holdsAll;

  private final Runnable streamEnds;
  private final Executor async;
  private final IntPredicate willReplace;
  private final ByteArrayOutputStream body = new ByteArrayOutputStream();
  private final Output output = new Output();
  private volatile State state = State.HELD;
  private volatile boolean isCommitted;
  private volatile boolean isClosed;
  private volatile boolean isBroken;
  private volatile boolean hasDiscardedBody;
  private volatile boolean wasWholeAtReset;
  private volatile long written;

  /** The bytes of the held body that the client has already. */
  private volatile int sent;

  private boolean usesOutput;
  private PrintWriter writer;
  private String writerEncoding;

  /**
   * {@code async} runs a task in the request's asynchronous context. {@code streamEnds} is called
   * before the client can see the end of a body that is over the limit, or when it has left. {@code
   * willReplace} says whether a problem will be sent in place of this status.
   */
  HeldResponse(
      HttpServletResponse response,
      int limit,
      Duration disconnectTimeout,
      boolean holdsAll,
      Runnable streamEnds,
      Executor async,
      IntPredicate willReplace) {
    super(response);
    this.limit = limit;
    this.disconnectTimeout = holdsAll ? null : disconnectTimeout;
    this.holdsAll = holdsAll;
    this.streamEnds = streamEnds;
    this.async = async;
    this.willReplace = willReplace;
  }

  HandlerResponse result() {
    return new HandlerResponse(getStatus(), ownHeaders(), body.toByteArray());
  }

  boolean awaitsErrorPage() {
    return state == State.ERROR;
  }

  boolean isOpen() {
    return state == State.OPEN;
  }

  boolean isOverLimit() {
    return written > limit;
  }

  boolean isReplaced() {
    return state == State.REPLACED;
  }

  /** The handler cannot go on. If it has begun to answer, its body will not come to its end. */
  void interrupt() {
    isBroken |= isCommitted && !isClosed;
  }

  void markBroken() {
    isBroken = true;
  }

  /** Whether the handler has written a body that an error response then replaced. */
  boolean hasDiscardedBody() {
    return hasDiscardedBody;
  }

  /** Whether an exception came after the whole response, which its handler cannot change. */
  boolean wasWholeAtReset() {
    return wasWholeAtReset;
  }

  boolean hasBegun() {
    return isCommitted() || written > 0;
  }

  /** Whether the handler has written past this wrapper, so that its response is not all here. */
  boolean isBypassed() {
    return state == State.HELD && sent == 0 && getResponse().isCommitted();
  }

  /** Whether the body is less than the handler meant to send. */
  boolean isBroken() {
    boolean hasBody =
        getStatus() != SC_NO_CONTENT && getStatus() != SC_NOT_MODIFIED && !isSentByProxy();
    boolean isShort = hasBody && written < declaredLength() && !isBypassed();
    return (state == State.HELD || state == State.OPEN) && (isBroken || isShort);
  }

  /** The handler has named a file, which a reverse proxy sends as the body. */
  private boolean isSentByProxy() {
    return written == 0
        && Stream.of("X-Sendfile", "X-Accel-Redirect", "X-Lighttpd-Send-File")
            .anyMatch(this::containsHeader);
  }

  /** Goes on with the container's dispatch to an error page, which writes the body anew. */
  void beginErrorPage(HttpServletResponse response) {
    setResponse(response);
    state = State.HELD;
    isCommitted = false;
    isClosed = false;
    isBroken = false;
    body.reset();
    written = 0;
    forgetOutput();
    forgetLength();
  }

  /** Sends what is held, and lets all else through. */
  void open() throws IOException {
    if (state == State.HELD) {
      state = State.OPEN;
      sendHeld();
      if (isCommitted && !isClosed) {
        getResponse().flushBuffer();
      }
    }
  }

  private void sendHeld() throws IOException {
    int from = sent;
    sent = body.size();
    if (sent > from) {
      getResponse().getOutputStream().write(body.toByteArray(), from, sent - from);
    }
  }

  /** A container notices a disconnect only when it writes. The body is still stored at its end. */
  private void revealDisconnectIfDue() throws IOException {
    if (disconnectTimeout != null
        && state == State.HELD
        && isCommitted
        && !isClosed
        && written > 0
        && System.nanoTime() - startedAt >= disconnectTimeout.toNanos()) {
      try {
        sendHeld();
        getResponse().flushBuffer();
      } catch (IOException clientLeft) {
        isBroken = true;
        throw clientLeft;
      }
    }
  }

  /** Drops the handler's response. False if it is too late for that. */
  boolean replace() {
    if (state != State.HELD || sent > 0 || getResponse().isCommitted()) {
      return false;
    }
    state = State.REPLACED;
    isClosed = true;
    isCommitted = true;
    resetToOuter();
    return true;
  }

  @Override
  public boolean isCommitted() {
    return isCommitted || super.isCommitted();
  }

  @Override
  public void flushBuffer() throws IOException {
    if (state == State.OPEN) {
      try {
        super.flushBuffer();
      } catch (IOException clientLeft) {
        streamEnds.run();
        throw clientLeft;
      }
    }
    isCommitted = true;
    revealDisconnectIfDue();
  }

  @Override
  public void resetBuffer() {
    if (isCommitted()) {
      // Spring tries this before it handles an exception, which may then get no further.
      interrupt();
      wasWholeAtReset |= isClosed && state != State.ERROR;
      throw new IllegalStateException("the response has been committed");
    }
    hasDiscardedBody |= written > 0;
    written = 0;
    body.reset();
    super.resetBuffer();
  }

  @Override
  public void reset() {
    resetBuffer();
    super.reset();
    forgetOutput();
  }

  private void forgetOutput() {
    usesOutput = false;
    writer = null;
    writerEncoding = null;
  }

  @Override
  public void sendError(int status) throws IOException {
    sendError(status, null);
  }

  @Override
  public void sendError(int status, String message) throws IOException {
    resetBuffer();
    if (withhold(status)) {
      return;
    }
    super.sendError(status, message);
    leaveToContainer(State.ERROR);
  }

  @Override
  public void sendRedirect(String location) throws IOException {
    resetBuffer();
    if (withholdRedirect(location, SC_FOUND)) {
      return;
    }
    track("location");
    super.sendRedirect(location);
    leaveToContainer(State.REDIRECT);
  }

  @Override
  public void sendRedirect(String location, int status) throws IOException {
    sendRedirect(location, status, true);
  }

  @Override
  public void sendRedirect(String location, boolean clearBuffer) throws IOException {
    sendRedirect(location, SC_FOUND, clearBuffer);
  }

  @Override
  public void sendRedirect(String location, int status, boolean clearBuffer) throws IOException {
    byte[] kept = clearBuffer ? new byte[0] : body.toByteArray();
    resetBuffer();
    if (withholdRedirect(location, status)) {
      body.writeBytes(kept);
      return;
    }
    if (kept.length > 0) {
      body.writeBytes(kept);
      getResponse().getOutputStream().write(kept);
    }
    track("location");
    super.sendRedirect(location, status, clearBuffer);
    leaveToContainer(State.REDIRECT);
  }

  private boolean withholdRedirect(String location, int status) {
    if (!holdsAll) {
      return withhold(status);
    }
    setHeader("Location", location);
    setStatus(status);
    isCommitted = true;
    isClosed = true;
    return true;
  }

  /** A response that the container has made could no longer be replaced. */
  private boolean withhold(int status) {
    boolean isWithheld = willReplace.test(status);
    if (isWithheld) {
      setStatus(status);
      isCommitted = true;
      isClosed = true;
    }
    return isWithheld;
  }

  private void leaveToContainer(State how) {
    state = how;
    isCommitted = true;
    isClosed = true;
  }

  @Override
  public ServletOutputStream getOutputStream() {
    if (writer != null) {
      throw new IllegalStateException("getWriter() has already been called for this response");
    }
    usesOutput = true;
    return output;
  }

  @Override
  public PrintWriter getWriter() throws IOException {
    if (usesOutput) {
      throw new IllegalStateException(
          "getOutputStream() has already been called for this response");
    }
    if (writer == null) {
      String encoding = getCharacterEncoding();
      writer = new PrintWriter(new Text(encoding));
      setCharacterEncoding(encoding);
      writerEncoding = encoding;
    }
    return writer;
  }

  @Override
  public void setCharacterEncoding(String encoding) {
    if (writerEncoding == null && !isCommitted()) {
      super.setCharacterEncoding(encoding);
    }
  }

  @Override
  public void setCharacterEncoding(Charset encoding) {
    setCharacterEncoding(encoding == null ? null : encoding.name());
  }

  @Override
  void afterChange() {
    // A content type or a locale cannot change the encoding of a writer that exists.
    if (writerEncoding != null) {
      super.setCharacterEncoding(writerEncoding);
    }
  }

  private void append(byte[] bytes, int offset, int length) throws IOException {
    if (isClosed) {
      return;
    }
    long room = declaredLength() > 0 ? declaredLength() - written : Long.MAX_VALUE;
    int taken = (int) Math.max(0, Math.min(length, room));
    written += taken;
    if (state == State.OPEN || (state == State.HELD && isOverLimit() && !holdsAll)) {
      stream(bytes, offset, length, taken >= room);
    } else if (state == State.HELD && !isOverLimit()) {
      body.write(bytes, offset, taken);
      isClosed = taken >= room;
      isCommitted |= isClosed || body.size() > getBufferSize();
      revealDisconnectIfDue();
    }
  }

  private void stream(byte[] bytes, int offset, int length, boolean isLast) throws IOException {
    isCommitted = true;
    if (isLast) {
      streamEnds.run();
    }
    try {
      open();
      getResponse().getOutputStream().write(bytes, offset, length);
    } catch (IOException clientLeft) {
      streamEnds.run();
      throw clientLeft;
    }
  }

  private final class Output extends ServletOutputStream {
    @Override
    public void write(int value) throws IOException {
      append(new byte[] {(byte) value}, 0, 1);
    }

    @Override
    public void write(byte[] bytes, int offset, int length) throws IOException {
      append(bytes, offset, length);
    }

    @Override
    public void flush() throws IOException {
      flushBuffer();
    }

    @Override
    public void close() throws IOException {
      if (state == State.OPEN) {
        if (!isBroken()) {
          streamEnds.run();
        }
        getResponse().getOutputStream().close();
      }
      isCommitted = true;
      isClosed = true;
    }

    @Override
    public boolean isReady() {
      return true;
    }

    @Override
    public void setWriteListener(WriteListener listener) {
      async.execute(() -> {
        try {
          listener.onWritePossible();
        } catch (IOException | RuntimeException e) {
          listener.onError(e);
        }
      });
    }
  }

  /** Keeps no characters back, and commits the response only when the handler flushes. */
  private final class Text extends Writer {
    private final Writer encoder;

    Text(String encoding) throws IOException {
      OutputStream unflushed =
          new OutputStream() {
            @Override
            public void write(int value) throws IOException {
              output.write(value);
            }

            @Override
            public void write(byte[] bytes, int offset, int length) throws IOException {
              output.write(bytes, offset, length);
            }
          };
      encoder = new OutputStreamWriter(unflushed, encoding);
    }

    @Override
    public void write(char[] characters, int offset, int length) throws IOException {
      encoder.write(characters, offset, length);
      encoder.flush();
    }

    @Override
    public void flush() throws IOException {
      output.flush();
    }

    @Override
    public void close() throws IOException {
      output.close();
    }
  }
}
