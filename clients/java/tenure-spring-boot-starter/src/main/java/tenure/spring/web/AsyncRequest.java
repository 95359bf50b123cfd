package tenure.spring.web;

import jakarta.servlet.AsyncContext;
import jakarta.servlet.AsyncEvent;
import jakarta.servlet.AsyncListener;
import jakarta.servlet.RequestDispatcher;
import jakarta.servlet.ServletContext;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import java.io.IOException;

/** Keeps an asynchronous handler on the held response, and tells the exchange when it is done. */
final class AsyncRequest extends HttpServletRequestWrapper {
  private final ServletResponse held;
  private final Exchange exchange;
  private final Disconnect disconnect;

  AsyncRequest(
      HttpServletRequest request, ServletResponse held, Exchange exchange, Disconnect disconnect) {
    super(request);
    this.disconnect = disconnect;
    this.held = held;
    this.exchange = exchange;
  }

  /** Spring MVC sets this only while it renders an exception handler's view, such as a redirect. */
  @Override
  public void setAttribute(String name, Object value) {
    if (RequestDispatcher.ERROR_EXCEPTION.equals(name) && value instanceof Throwable thrown) {
      exchange.noteRendered(thrown);
    }
    super.setAttribute(name, value);
  }

  @Override
  public AsyncContext startAsync() {
    // The container would hand out its own request and response.
    return startAsync(this, held);
  }

  @Override
  public AsyncContext startAsync(ServletRequest request, ServletResponse response) {
    exchange.beforeAsync();
    AsyncContext context = super.startAsync(request, response);
    exchange.goAsync(context);
    return new Context(context);
  }

  @Override
  public AsyncContext getAsyncContext() {
    AsyncContext context = super.getAsyncContext();
    return context == null ? null : new Context(context);
  }

  private final class Context implements AsyncContext {
    private final AsyncContext real;

    Context(AsyncContext real) {
      this.real = real;
    }

    @Override
    public void complete() {
      disconnect.endCycle(() -> {
        try {
          exchange.completeAsync();
        } finally {
          real.complete();
        }
      });
    }

    @Override
    public void addListener(AsyncListener listener) {
      real.addListener(new Listener(listener));
    }

    @Override
    public void addListener(
        AsyncListener listener, ServletRequest request, ServletResponse response) {
      real.addListener(new Listener(listener), request, response);
    }

    @Override
    public ServletRequest getRequest() {
      return real.getRequest();
    }

    @Override
    public ServletResponse getResponse() {
      return real.getResponse();
    }

    @Override
    public boolean hasOriginalRequestAndResponse() {
      return real.hasOriginalRequestAndResponse();
    }

    @Override
    public void dispatch() {
      disconnect.endCycle(() -> real.dispatch());
    }

    @Override
    public void dispatch(String path) {
      disconnect.endCycle(() -> real.dispatch(path));
    }

    @Override
    public void dispatch(ServletContext context, String path) {
      disconnect.endCycle(() -> real.dispatch(context, path));
    }

    @Override
    public void start(Runnable task) {
      real.start(task);
    }

    @Override
    public <T extends AsyncListener> T createListener(Class<T> type) throws ServletException {
      return real.createListener(type);
    }

    @Override
    public void setTimeout(long timeout) {
      real.setTimeout(timeout);
    }

    @Override
    public long getTimeout() {
      return real.getTimeout();
    }
  }

  /** A listener can complete the request through its event, too. */
  private final class Listener implements AsyncListener {
    private final AsyncListener real;

    Listener(AsyncListener real) {
      this.real = real;
    }

    private AsyncEvent wrap(AsyncEvent event) {
      return new AsyncEvent(
          new Context(event.getAsyncContext()),
          event.getSuppliedRequest(),
          event.getSuppliedResponse(),
          event.getThrowable());
    }

    @Override
    public void onComplete(AsyncEvent event) throws IOException {
      real.onComplete(wrap(event));
    }

    @Override
    public void onTimeout(AsyncEvent event) throws IOException {
      real.onTimeout(wrap(event));
    }

    @Override
    public void onError(AsyncEvent event) throws IOException {
      if (!disconnect.isHidden()) {
        real.onError(wrap(event));
      }
    }

    @Override
    public void onStartAsync(AsyncEvent event) throws IOException {
      real.onStartAsync(wrap(event));
    }
  }
}
