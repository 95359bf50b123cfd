package tenure.driver.servlet;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import jakarta.servlet.AsyncContext;
import jakarta.servlet.DispatcherType;
import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletContext;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServlet;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.net.URISyntaxException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.Base64;
import java.util.EnumSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.function.Function;
import org.apache.catalina.LifecycleException;
import org.apache.catalina.core.StandardContext;
import org.apache.catalina.startup.Tomcat;
import org.apache.tomcat.util.modeler.Registry;
import tenure.Ending;
import tenure.Lease;
import tenure.Tenure;
import tenure.driver.Databases;
import tenure.driver.Leases;
import tenure.spring.web.IdempotencyFilter;
import tenure.spring.web.Problem;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** The step {@code serve}: the application of the suite, on a Tomcat of its own. */
final class Service {
  /** Tomcat keeps the first one in a system property, so all servers share it. */
  private static final Path HOME = home();

  private final Tomcat tomcat = new Tomcat();
  private final IdempotencyFilter filter;

  Service(Tenure client, JsonNode step, Function<Map<String, Object>, JsonNode> gate)
      throws LifecycleException {
    filter = filter(client, step);
    tomcat.setBaseDir(HOME.toString());
    tomcat.setPort(0);
    tomcat.getConnector().setProperty("address", "127.0.0.1");
    tomcat.getConnector().setProperty("minSpareThreads", "1");
    tomcat.getConnector().setEncodedSolidusHandling("passthrough");
    if (step.path("compress").asBoolean(false)) {
      tomcat.getConnector().setProperty("compression", "on");
    }
    var context = (StandardContext) tomcat.addContext("", null);
    context.setClearReferencesRmiTargets(false);
    context.setClearReferencesThreadLocals(false);
    context.addServletContainerInitializer(
        (classes, servlets) -> {
          add(servlets, "outer", Service::copyFields);
          if (!step.path("bare").asBoolean(false)) {
            add(servlets, "idempotency", filter);
            servlets.addListener(filter);
          }
          var handler = servlets.addServlet("handler", new Handler(gate));
          handler.setAsyncSupported(true);
          handler.addMapping("/*");
        },
        null);
    tomcat.start();
  }

  private static Path home() {
    Registry.disableRegistry();
    try {
      // The runner kills a driver, which then cannot remove a temporary directory.
      Path jar = Path.of(Service.class.getProtectionDomain().getCodeSource().getLocation().toURI());
      return Files.createDirectories(jar.resolveSibling("tomcat"));
    } catch (IOException | URISyntaxException e) {
      throw new IllegalStateException(e);
    }
  }

  int port() {
    return tomcat.getConnector().getLocalPort();
  }

  void stop() throws LifecycleException {
    filter.stop();
    tomcat.stop();
    tomcat.destroy();
  }

  private static void add(ServletContext servlets, String name, Filter filter) {
    var registration = servlets.addFilter(name, filter);
    registration.setAsyncSupported(true);
    registration.addMappingForUrlPatterns(EnumSet.allOf(DispatcherType.class), true, "/*");
  }

  private static void copyFields(
      ServletRequest request, ServletResponse response, FilterChain chain)
      throws IOException, ServletException {
    Map.of("X-Request-Id", "X-Request-Id", "Origin", "Access-Control-Allow-Origin")
        .forEach((from, to) -> {
          String value = ((HttpServletRequest) request).getHeader(from);
          if (value != null) {
            ((HttpServletResponse) response).setHeader(to, value);
          }
        });
    chain.doFilter(request, response);
  }

  private static IdempotencyFilter filter(Tenure client, JsonNode step) {
    var filter = IdempotencyFilter.builder(client, step.get("service").asString());
    filter.principal(request -> {
      String field = request.getHeader("X-Principal");
      return field == null ? null : JsonMapper.shared().readValue(field, Object.class);
    });
    step.optional("lease_ms").ifPresent(ms -> filter.lease(Duration.ofMillis(ms.asLong())));
    step.optional("wait_ms").ifPresent(ms -> filter.waitUpTo(Duration.ofMillis(ms.asLong())));
    step.optional("running_limit").ifPresent(limit -> filter.runningLimit(limit.asInt()));
    step.optional("on_error")
        .ifPresent(
            name -> filter.onError(Ending.valueOf(name.asString().toUpperCase(Locale.ROOT))));
    filter.returnEarly(step.path("return_early").asBoolean(false));
    step.path("hooks").forEachEntry((name, mode) -> addHook(filter, name, mode));
    return filter.build();
  }

  private static void addHook(IdempotencyFilter.Builder filter, String name, JsonNode mode) {
    switch (name) {
      case "store" -> filter.storesIf(response -> told(mode, !response.text().contains("again")));
      case "strip" ->
          filter.strip(response -> {
            String body = new String(response.body(), ISO_8859_1).replace("secret", "******");
            return told(
                mode, response.withoutHeaders("X-Secret").withBody(body.getBytes(ISO_8859_1)));
          });
      case "refusal" ->
          filter.refusal(problem -> {
            String body = "{\"refused\":\"" + problem.code() + "\"}";
            return told(mode, new Problem.Body("application/json", body.getBytes(UTF_8)));
          });
      case "fingerprint" ->
          filter.fingerprint((request, body) -> told(mode, request.getHeader("X-Fingerprint")));
      default -> throw new IllegalArgumentException("no hook is named " + name);
    }
  }

  private static <T> T told(JsonNode mode, T value) {
    if (mode.asString().equals("throw")) {
      throw new IllegalStateException("the hook is told to throw");
    }
    return value;
  }

  private static final class Handler extends HttpServlet {
    private static final long serialVersionUID = 1;

    private final transient Function<Map<String, Object>, JsonNode> gate;

    Handler(Function<Map<String, Object>, JsonNode> gate) {
      this.gate = gate;
    }

    @Override
    protected void service(HttpServletRequest request, HttpServletResponse response)
        throws IOException, ServletException {
      Lease lease = (Lease) request.getAttribute(IdempotencyFilter.LEASE);
      String query = request.getQueryString();
      JsonNode how =
          gate.apply(
              Map.of(
                  "method",
                  request.getMethod(),
                  "target",
                  request.getRequestURI() + (query == null ? "" : "?" + query),
                  "body",
                  Base64.getEncoder().encodeToString(request.getInputStream().readAllBytes()),
                  "may_have_run",
                  lease != null && Leases.mayHaveRunUnasked(lease)));
      try {
        how = Databases.transact(how, lease, gate);
      } catch (Exception e) {
        throw new ServletException(e);
      }
      if (lease != null && how.path("asks").asBoolean(false)) {
        var unused = lease.mayHaveRun();
      }
      if (lease != null && how.path("keep").asBoolean(false)) {
        lease.keep();
      }
      if (how.path("then").asString("").equals("throw")) {
        throw new IllegalStateException("the handler is told to throw");
      }
      response.setStatus(how.path("status").asInt(200));
      how.path("headers")
          .forEach(field -> response.addHeader(field.get(0).asString(), field.get(1).asString()));
      List<byte[]> chunks =
          how.path("chunks")
              .valueStream()
              .map(chunk -> Base64.getDecoder().decode(chunk.asString()))
              .toList();
      switch (how.path("send").asString("")) {
        case "file" -> sendFile(chunks, response);
        case "stream" -> stream(chunks, request, response);
        default -> write(chunks, response, chunks.size() > 1);
      }
    }

    private static void write(List<byte[]> chunks, HttpServletResponse response, boolean flushes)
        throws IOException {
      for (byte[] chunk : chunks) {
        response.getOutputStream().write(chunk);
        if (flushes) {
          response.flushBuffer();
        }
      }
    }

    /** The Servlet API has no file helper. This is what Spring's does. */
    private static void sendFile(List<byte[]> chunks, HttpServletResponse response)
        throws IOException {
      Path file = Files.createTempFile(HOME, "response", null);
      try {
        for (byte[] chunk : chunks) {
          Files.write(file, chunk, StandardOpenOption.APPEND);
        }
        response.setStatus(200);
        response.setContentLengthLong(Files.size(file));
        Files.copy(file, response.getOutputStream());
      } finally {
        Files.delete(file);
      }
    }

    private void stream(
        List<byte[]> chunks, HttpServletRequest request, HttpServletResponse response) {
      AsyncContext context = request.startAsync();
      context.setTimeout(0);
      context.start(() -> {
        try {
          write(chunks.subList(0, 1), response, true);
          if (gate.apply(Map.of("in", "stream")).path("then").asString("").equals("throw")) {
            throw new IOException("the stream is told to fail");
          }
          write(chunks.subList(1, chunks.size()), response, true);
        } catch (IOException e) {
          IdempotencyFilter.reportIncomplete(request);
        } finally {
          context.complete();
        }
      });
    }
  }
}
