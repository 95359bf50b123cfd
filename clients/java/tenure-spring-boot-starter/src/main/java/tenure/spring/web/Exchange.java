package tenure.spring.web;

import jakarta.servlet.AsyncContext;
import jakarta.servlet.AsyncEvent;
import jakarta.servlet.AsyncListener;
import jakarta.servlet.DispatcherType;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Supplier;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import tenure.Cause;
import tenure.Lease;
import tenure.LeaseLostException;
import tenure.Payload;
import tenure.TenureException;

/**
 * A request that holds its record. It can span several dispatches: the first, forwards,
 * asynchronous ones, and one to an error page. The lease ends before the client gets the response.
 */
final class Exchange implements AsyncListener {
  /** The request attribute that says that {@link #requestDestroyed} will be called. */
  static final String WATCHED = Exchange.class.getName() + ".watched";

  private static final Log LOG = LogFactory.getLog(IdempotencyFilter.class);

  /** Where Spring MVC leaves an exception that it has turned into a response. */
  private static final String HANDLED =
      "org.springframework.web.servlet.DispatcherServlet.EXCEPTION";

  /** These say that the request was not carried out, and ask for it again. */
  private static final Set<Integer> NOT_BEGUN = Set.of(307, 308, 401, 407, 421, 425);

  private enum Recorded {
    AS_DUE,
    NOT_YET,
    LOST
  }

  private final Lease lease;
  private final Settings settings;
  private final Answers answers;
  private final HeldResponse held;
  private final AsyncRequest request;
  private final boolean isWatched;
  private final AtomicBoolean isDecided = new AtomicBoolean();

  /** In the current dispatch, and in any. */
  private volatile boolean wentAsync;

  private volatile boolean wasAsync;
  private volatile Throwable handled;

  /** The response from before the error page, for the case that none comes. */
  private final AtomicReference<HandlerResponse> withoutPage = new AtomicReference<>();

  Exchange(
      Lease lease,
      Settings settings,
      Answers answers,
      HttpServletRequest request,
      HttpServletResponse response) {
    this.lease = lease;
    this.settings = settings;
    this.answers = answers;
    this.held =
        new HeldResponse(
            response,
            settings.responseLimit(),
            this::overflow,
            task -> request.getAsyncContext().start(task));
    this.request = new AsyncRequest(request, held, this);
    this.isWatched = request.getAttribute(WATCHED) != null;
  }

  static boolean isFinal(int status) {
    return status >= 200
        && status < 500
        && status != 408
        && status != 429
        && !NOT_BEGUN.contains(status);
  }

  void begin(FilterChain chain) throws IOException, ServletException {
    request.setAttribute(IdempotencyFilter.LEASE, lease);
    dispatch(request, held, chain);
  }

  /** A later dispatch. An asynchronous one has the wrappers of the first. */
  void resume(HttpServletRequest later, HttpServletResponse response, FilterChain chain)
      throws IOException, ServletException {
    if (later.getDispatcherType() == DispatcherType.ASYNC) {
      dispatch(later, response, chain);
    } else if (later.getDispatcherType() == DispatcherType.ERROR && !isDecided.get()) {
      withoutPage.set(null);
      held.beginErrorPage(response);
      dispatch(later, held, chain);
    } else if (later.getDispatcherType() == DispatcherType.FORWARD) {
      // The container closes the real response when a forward returns.
      chain.doFilter(later, response);
      returned(later);
    } else {
      chain.doFilter(later, response);
    }
  }

  private void dispatch(HttpServletRequest current, HttpServletResponse response, FilterChain chain)
      throws IOException, ServletException {
    wentAsync = false;
    try {
      chain.doFilter(current, response);
    } catch (Throwable thrown) {
      if (!answerInPlaceOf(thrown)) {
        throw thrown;
      }
      return;
    }
    returned(current);
  }

  private void returned(HttpServletRequest current) throws IOException {
    if (handled == null && current.getAttribute(HANDLED) instanceof Throwable thrown) {
      handled = thrown;
    }
    if (!wentAsync) {
      handlerDone();
    }
  }

  /** The handler has thrown. True if the client has an answer, and the exception is logged. */
  private boolean answerInPlaceOf(Throwable thrown) throws IOException {
    handled = thrown;
    if (!held.isCommitted() || held.isOpen()) {
      // Nothing is held, and the container's answer is not the handler's.
      isDecided.set(true);
      lease.end(thrown);
      return false;
    }
    held.interrupt();
    finish();
    if (held.isReplaced()) {
      LOG.error(lease.name().scope() + ": a handler has failed within its response", thrown);
    }
    return held.isReplaced();
  }

  private void handlerDone() throws IOException {
    if (held.awaitsErrorPage() && isWatched) {
      withoutPage.set(held.result());
    } else {
      finish();
    }
  }

  /** Records a response for which no error page comes. */
  void requestDestroyed() {
    if (withoutPage.get() == null) {
      return;
    }
    if (wasAsync) {
      // Tomcat reports the end of an asynchronous request before it dispatches to the page.
      CompletableFuture.delayedExecutor(1, TimeUnit.SECONDS).execute(this::concludeWithoutPage);
    } else {
      concludeWithoutPage();
    }
  }

  private void concludeWithoutPage() {
    HandlerResponse response = withoutPage.getAndSet(null);
    if (response != null && isDecided.compareAndSet(false, true)) {
      conclude(response.status(), payloadOf(response));
    }
  }

  private void finish() throws IOException {
    if (!isDecided.compareAndSet(false, true)) {
      if (held.isOpen()) {
        // It was over the limit. If its record is complete, this does nothing.
        lease.end(causeOf(held.getStatus()));
      }
      return;
    }
    int status = held.getStatus();
    boolean isBroken = held.isBroken();
    Recorded recorded =
        conclude(status, isBroken ? notKept(status, "body-broken") : payloadOf(held.result()));
    if ((isBroken || recorded == Recorded.LOST) && held.replace()) {
      Refusal refusal =
          new Refusal(recorded == Recorded.LOST ? Code.LEASE_LOST : Code.RESPONSE_BROKEN);
      answers.refuse(refusal, (HttpServletResponse) held.getResponse());
    } else {
      open(recorded);
    }
  }

  /** The handler is still writing, so only a complete can come now. */
  private void overflow() throws IOException {
    int status = held.getStatus();
    Payload mark = isDecided.compareAndSet(false, true) ? notKept(status, "body-too-large") : null;
    open(mark == null ? Recorded.AS_DUE : conclude(status, mark));
  }

  private void open(Recorded recorded) throws IOException {
    if (recorded != Recorded.AS_DUE) {
      ((HttpServletResponse) held.getResponse()).setHeader("Idempotency-Recorded", "false");
    }
    held.open();
  }

  /** Completes the record with the payload. If that is null, the lease ends without a result. */
  private Recorded conclude(int status, Payload payload) {
    try {
      if (payload != null) {
        lease.complete(payload);
      }
      return Recorded.AS_DUE;
    } catch (TenureException e) {
      LOG.warn(lease.name().scope() + ": a request was run, and is not recorded so far: " + e);
      boolean isLost =
          e instanceof LeaseLostException || e.getCause() instanceof LeaseLostException;
      return isLost ? Recorded.LOST : Recorded.NOT_YET;
    } finally {
      // After a complete this sends nothing, and a recording that is under way goes on.
      lease.end(causeOf(status));
    }
  }

  private Cause causeOf(int status) {
    Cause cause = handled == null ? Cause.FAILED : Cause.of(handled);
    return cause == Cause.FAILED && NOT_BEGUN.contains(status) ? Cause.NOT_BEGUN : cause;
  }

  /** Null if nothing is to be stored. */
  private Payload payloadOf(HandlerResponse response) {
    return guarded(
        response.status(),
        () -> {
          if (!settings.storesIf().test(response)) {
            return null;
          }
          return StoredResponse.write(settings.strip().apply(response), settings.unstoredHeaders());
        });
  }

  private Payload notKept(int status, String why) {
    return guarded(
        status, () -> settings.stores().test(status) ? StoredResponse.notKept(status, why) : null);
  }

  private static Payload guarded(int status, Supplier<Payload> callbacks) {
    try {
      return callbacks.get();
    } catch (RuntimeException | Error e) {
      LOG.warn("a callback has failed, and the response is not kept", e);
      return StoredResponse.notKept(status, "hook-failed");
    }
  }

  void goAsync(AsyncContext context) {
    wentAsync = true;
    wasAsync = true;
    context.addListener(this);
  }

  void completeAsync() {
    try {
      handlerDone();
    } catch (IOException | IllegalStateException e) {
      LOG.debug("the client has left before its response", e);
    }
  }

  @Override
  public void onTimeout(AsyncEvent event) {
    // Nothing says that the handler's work has stopped.
    lease.keep();
    held.interrupt();
  }

  @Override
  public void onError(AsyncEvent event) {
    // What the framework still writes is no response of the handler.
    isDecided.set(true);
    lease.end(Cause.UNSURE);
  }

  @Override
  public void onComplete(AsyncEvent event) {
    // The container has ended a request whose response never came through the filter.
    if (withoutPage.get() == null) {
      isDecided.set(true);
      lease.end(Cause.UNSURE);
    }
  }

  @Override
  public void onStartAsync(AsyncEvent event) {
    // goAsync adds this listener again.
  }
}
