package tenure.shop;

import jakarta.servlet.DispatcherType;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.net.URI;
import java.util.Map;
import java.util.Optional;
import org.springframework.core.io.FileSystemResource;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.ModelAttribute;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.context.request.async.DeferredResult;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody;
import org.springframework.web.servlet.view.RedirectView;
import tenure.Lease;
import tenure.spring.web.IdempotencyFilter;

/** The handlers that the suite's README describes. */
@RestController
@RequestMapping({"/bare", "/once"})
class Handlers {
  record Created(String version, Map<String, Object> order) {}

  /** Runs before each handler, and again when an asynchronous one is resumed. */
  @ModelAttribute
  void effect(HttpServletRequest request) throws IOException, InterruptedException {
    if (request.getDispatcherType() == DispatcherType.REQUEST) {
      Lease lease = (Lease) request.getAttribute(IdempotencyFilter.LEASE);
      Effects.add(request.getHeader("Idempotency-Key"), lease);
      if (request.getParameter("gated") != null) {
        Effects.awaitGo(request.getHeader("Idempotency-Key"));
      }
    }
  }

  @PostMapping("/json")
  ResponseEntity<Created> json(@RequestBody Map<String, Object> order) {
    return ResponseEntity.created(URI.create("/orders/7")).body(new Created(Shop.VERSION, order));
  }

  @PostMapping("/status")
  ResponseEntity<Object> status(@RequestParam int code, @RequestParam Optional<String> after) {
    var response = ResponseEntity.status(code);
    after.ifPresent(seconds -> response.header("Retry-After", seconds));
    return response.body(Map.of());
  }

  @PostMapping("/redirect")
  RedirectView redirect() {
    var view = new RedirectView("/orders/7");
    view.setStatusCode(HttpStatus.SEE_OTHER);
    return view;
  }

  @PostMapping("/stream")
  StreamingResponseBody stream() {
    return body -> {
      for (char part = 'a'; part <= 'c'; part++) {
        body.write(part);
        body.flush();
      }
    };
  }

  @PostMapping("/empty")
  ResponseEntity<Void> empty() {
    return ResponseEntity.noContent().build();
  }

  @PostMapping("/file")
  FileSystemResource file() {
    return new FileSystemResource(Effects.FILE);
  }

  @PostMapping("/large")
  String large() {
    return "x".repeat(800_000);
  }

  @PostMapping("/slow")
  ResponseEntity<Created> slow(
      @RequestHeader("Idempotency-Key") String key, @RequestBody Map<String, Object> order)
      throws InterruptedException {
    Effects.awaitGo(key);
    return json(order);
  }

  @PostMapping("/error")
  void error(@RequestParam int code) {
    throw new ResponseStatusException(HttpStatus.valueOf(code));
  }

  @PostMapping("/throw")
  void fail() {
    throw new IllegalStateException("out of stock");
  }

  @PostMapping("/broken")
  void broken(HttpServletResponse response) throws IOException {
    response.getOutputStream().write('a');
    response.flushBuffer();
    fail();
  }

  @PostMapping("/twice")
  String twice(HttpServletResponse response) throws IOException {
    answer(response);
    return "ok";
  }

  @PostMapping("/late")
  void late(HttpServletResponse response) throws IOException {
    answer(response);
    fail();
  }

  @PostMapping("/silent")
  void silent() {}

  @PostMapping("/timeout")
  DeferredResult<String> timeout() {
    return new DeferredResult<>(50L);
  }

  private static void answer(HttpServletResponse response) throws IOException {
    response.setStatus(201);
    response.setContentType("application/json");
    try (var body = response.getOutputStream()) {
      body.print("{}");
    }
  }
}
