package example.shop;

import static java.nio.charset.StandardCharsets.UTF_8;

import jakarta.servlet.AsyncContext;
import jakarta.servlet.ReadListener;
import jakarta.servlet.ServletException;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.EOFException;
import java.io.IOException;
import java.io.OutputStream;
import java.io.PrintWriter;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.SQLException;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.core.io.FileSystemResource;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PutMapping;
import org.springframework.web.bind.annotation.RequestAttribute;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.context.request.async.DeferredResult;
import org.springframework.web.multipart.MultipartFile;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.servlet.mvc.method.annotation.ResponseBodyEmitter;
import org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody;
import tenure.Lease;
import tenure.Tenure;
import tenure.UnsureException;
import tenure.spring.web.IdempotencyFilter;
import tenure.spring.web.IdempotentEndpoint;

/** The ways to read a request and to write a response, with the filter and without it. */
@RestController
@RequestMapping({"/payments", "/bare"})
public class Handlers {
  public final AtomicInteger runs = new AtomicInteger();

  /** Each finishes a handler that waits. */
  public final BlockingQueue<Runnable> waiting = new LinkedBlockingQueue<>();

  @Autowired private Tenure client;

  private <T> T ran(T result) {
    runs.incrementAndGet();
    return result;
  }

  @RequestMapping("/entity")
  ResponseEntity<Map<String, String>> entity(@RequestBody String body) {
    return ran(
        ResponseEntity.status(201)
            .varyBy("Accept")
            .header("X-Note", "a", "b")
            .body(Map.of("body", body)));
  }

  @RequestMapping("/secret")
  ResponseEntity<Void> secret() {
    return ran(
        ResponseEntity.noContent()
            .header("X-Client-Secret", "s")
            .header("Set-Cookie", "a=1")
            .build());
  }

  @RequestMapping("/writer")
  void writer(HttpServletRequest request, HttpServletResponse response) throws IOException {
    response.setLocale(Locale.GERMANY);
    response.getWriter().print("dropped");
    response.resetBuffer();
    response.setContentType("text/plain;charset=UTF-16");
    response.getWriter().print(ran("é " + request.getReader().readLine()));
  }

  @RequestMapping("/late")
  void late(HttpServletResponse response) throws IOException {
    response.getOutputStream().print(ran("sent"));
    response.flushBuffer();
    response.setStatus(500);
    response.setHeader("X-Late", "too late");
    response.getOutputStream().close();
  }

  @RequestMapping("/status")
  void status() {
    throw ran(new ResponseStatusException(HttpStatus.CONFLICT, "sold out"));
  }

  @RequestMapping("/redirect")
  void redirect(HttpServletResponse response) throws IOException {
    response.sendRedirect(ran("/done"));
  }

  @RequestMapping("/forward")
  void forward(HttpServletRequest request, HttpServletResponse response)
      throws IOException, ServletException {
    request.getRequestDispatcher("/bare/entity").forward(request, response);
  }

  @RequestMapping("/callable")
  Callable<String> callable() {
    return () -> ran("later");
  }

  @RequestMapping("/callable-status")
  Callable<String> callableStatus() {
    return () -> {
      throw ran(new ResponseStatusException(HttpStatus.CONFLICT, "sold out"));
    };
  }

  @RequestMapping("/stream")
  StreamingResponseBody stream() {
    return output -> {
      output.write(ran('a'));
      output.flush();
      output.write('b');
    };
  }

  @RequestMapping("/emitter")
  ResponseBodyEmitter emitter() throws IOException {
    ResponseBodyEmitter emitter = new ResponseBodyEmitter();
    emitter.send(ran("a"));
    emitter.send("b");
    emitter.complete();
    return emitter;
  }

  @RequestMapping("/context")
  void context(HttpServletRequest request, HttpServletResponse unused) throws IOException {
    AsyncContext context = request.startAsync();
    var input = request.getInputStream();
    input.setReadListener(
        new ReadListener() {
          private int count;

          @Override
          public void onDataAvailable() throws IOException {
            while (input.isReady() && input.read() >= 0) {
              count++;
            }
          }

          @Override
          public void onAllDataRead() throws IOException {
            context.getResponse().getOutputStream().print(ran(count));
            context.complete();
          }

          @Override
          public void onError(Throwable error) {
            context.complete();
          }
        });
  }

  @RequestMapping("/form")
  String form(@RequestParam List<String> a, @RequestParam String b) {
    return ran(a + b);
  }

  @RequestMapping(path = "/carts/{id}", params = "pay")
  String holder(@RequestParam String pay, @RequestAttribute(IdempotencyFilter.LEASE) Lease lease) {
    return ran(client.get(lease.name()).orElseThrow().holder() + ": " + pay);
  }

  @RequestMapping("/upload")
  String upload(@RequestParam MultipartFile file, @RequestParam String note) throws IOException {
    return ran(
        String.join(
            "|",
            note,
            file.getOriginalFilename(),
            file.getContentType(),
            new String(file.getBytes(), UTF_8)));
  }

  @RequestMapping("/large")
  byte[] large(@RequestParam int status, HttpServletResponse response) {
    response.setStatus(status);
    return ran(new byte[3 << 20]);
  }

  @RequestMapping("/broken")
  void broken(HttpServletResponse response) throws IOException {
    response.getOutputStream().print(ran("half"));
    response.flushBuffer();
    throw new IllegalStateException("the rest is missing");
  }

  @RequestMapping("/broken-stream")
  StreamingResponseBody brokenStream(HttpServletResponse response) {
    return output -> {
      output.write(ran('a'));
      response.flushBuffer();
      throw new IllegalStateException("the rest is missing");
    };
  }

  @RequestMapping("/failed-emitter")
  ResponseBodyEmitter failedEmitter() throws IOException {
    ResponseBodyEmitter emitter = new ResponseBodyEmitter();
    emitter.send(ran("a"));
    emitter.completeWithError(new EOFException("the rest is missing"));
    return emitter;
  }

  @RequestMapping("/export")
  StreamingResponseBody export(HttpServletRequest request) {
    return output -> {
      try {
        writeRows(output);
      } catch (SQLException e) {
        IdempotencyFilter.reportIncomplete(request);
      }
    };
  }

  private void writeRows(OutputStream output) throws IOException, SQLException {
    output.write(ran('a'));
    throw new SQLException("the rest is missing");
  }

  @RequestMapping("/file")
  FileSystemResource file() {
    return ran(new FileSystemResource("pom.xml"));
  }

  @RequestMapping("/proxied-file")
  void proxiedFile(HttpServletResponse response) {
    response.setHeader("X-Sendfile", ran("/files/invoice.pdf"));
    response.setContentLength(1000);
  }

  @RequestMapping("/container-file")
  void containerFile(HttpServletRequest request, HttpServletResponse response) throws IOException {
    Path file = ran(Path.of("pom.xml").toAbsolutePath());
    response.setContentLengthLong(Files.size(file));
    if (Boolean.TRUE.equals(request.getAttribute("org.apache.tomcat.sendfile.support"))) {
      request.setAttribute("org.apache.tomcat.sendfile.filename", file.toString());
      request.setAttribute("org.apache.tomcat.sendfile.start", 0L);
      request.setAttribute("org.apache.tomcat.sendfile.end", Files.size(file));
    } else {
      Files.copy(file, response.getOutputStream());
    }
  }

  @RequestMapping("/throws")
  void fails() {
    throw ran(new IllegalStateException("the handler fails"));
  }

  @RequestMapping("/unavailable")
  void unavailable(HttpServletResponse response) throws IOException {
    response.sendError(ran(503));
  }

  @RequestMapping("/unsure")
  void unsure() {
    throw ran(new UnsureException("the bank did not answer"));
  }

  @ExceptionHandler(UnsureException.class)
  ResponseEntity<Void> badGateway() {
    return ResponseEntity.status(502).build();
  }

  @RequestMapping("/timeout")
  DeferredResult<String> timeout() {
    return ran(new DeferredResult<>(1L));
  }

  @RequestMapping("/large-broken")
  void largeBroken(HttpServletResponse response) throws IOException {
    response.getOutputStream().write(ran(new byte[3 << 20]));
    throw new IllegalStateException("the rest is missing");
  }

  public static final class Unwritable {
    public String getText() {
      throw new IllegalStateException("a lazy field is not loaded");
    }
  }

  @RequestMapping("/unwritable")
  Unwritable unwritable() {
    return ran(new Unwritable());
  }

  @RequestMapping("/slow-future")
  CompletableFuture<ResponseEntity<String>> slowFuture() {
    var response = new CompletableFuture<ResponseEntity<String>>();
    waiting.add(() -> response.complete(ResponseEntity.status(201).body("paid")));
    return ran(response);
  }

  @RequestMapping("/slow-callable")
  Callable<ResponseEntity<String>> slowCallable() {
    return () -> slowFuture().get();
  }

  @RequestMapping("/slow-context")
  void slowContext(HttpServletRequest request, HttpServletResponse response) throws IOException {
    AsyncContext context = ran(request.startAsync());
    PrintWriter body = response.getWriter();
    waiting.add(() -> {
      response.setStatus(201);
      body.print("paid");
      context.complete();
    });
  }

  @PutMapping("/orders/{id}/pay")
  @IdempotentEndpoint(ttl = "7d", waitUpTo = "5s", keyRequired = "false")
  String pay(@PathVariable long id) {
    return ran("paid " + id);
  }

  @RequestMapping("/search")
  @IdempotentEndpoint(enabled = false)
  String search() {
    return ran("found");
  }
}
