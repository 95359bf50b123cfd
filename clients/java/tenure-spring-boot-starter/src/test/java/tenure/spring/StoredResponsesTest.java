package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.post;

import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.mock.web.MockHttpServletRequest;
import org.springframework.mock.web.MockHttpServletResponse;
import org.springframework.test.web.servlet.setup.MockMvcBuilders;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.filter.ForwardedHeaderFilter;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.servlet.ModelAndView;
import tenure.FingerprintMismatchException;
import tenure.InProgress;
import tenure.InProgressException;
import tenure.Name;
import tenure.spring.InShop.State;
import tenure.testing.Fault;
import tenure.testing.Operation;

/** Only a real result is stored, and only its own site gets it. */
final class StoredResponsesTest extends InStore {
  @RestController
  static class Failing {
    @PostMapping("/{how}/{status}")
    void fail(@PathVariable String how, @PathVariable int status, HttpServletResponse response)
        throws IOException {
      response.setStatus(status);
      if (how.equals("late")) {
        response.setContentLength(1);
        response.getOutputStream().write('a');
      }
      throw switch (how) {
        case "held" ->
            new IllegalStateException(
                new InProgressException(
                    new InProgress(Duration.ZERO, "", 1, false, false, 0, null)));
        case "reused" -> new FingerprintMismatchException("a", "b");
        case "carried" -> new ResponseStatusException(HttpStatus.valueOf(status));
        case "view" -> new ArrayStoreException();
        default -> new ArithmeticException();
      };
    }

    @ExceptionHandler
    ResponseEntity<String> render(RuntimeException error, HttpServletResponse response) {
      return ResponseEntity.status(response.getStatus()).body("sorry");
    }

    @ExceptionHandler
    ModelAndView page(ArrayStoreException error) {
      return new ModelAndView((model, request, response) -> response.getWriter().print("sorry"));
    }
  }

  private MockHttpServletResponse send(String path, String host, Filter... filters)
      throws Exception {
    return MockMvcBuilders.standaloneSetup(new Failing())
        .addFilters(filters)
        .build()
        .perform(
            post(path)
                .header("Idempotency-Key", key)
                .header("Host", "pod.example")
                .header("X-Forwarded-Host", host))
        .andReturn()
        .getResponse();
  }

  @ParameterizedTest
  @CsvSource({
    "own, 200, false, ABANDONED",
    "own, 200, true, ABANDONED",
    "view, 200, false, ABANDONED",
    "held, 409, false, ABANDONED",
    "held, 409, true, ABANDONED",
    "held, 302, false, ABANDONED",
    "own, 500, false, ABSENT",
    "own, 302, false, COMPLETE",
    "own, 409, false, COMPLETE",
    "reused, 409, false, COMPLETE",
    "carried, 202, false, COMPLETE",
    "late, 201, false, COMPLETE"
  })
  void anExceptionHandlersResponseIsSentButMayNotBeStored(
      String how, int status, boolean hasReceipt, State state) throws Exception {
    var filter = filter(client).receipt(hasReceipt).build();
    var response = send("/" + how + "/" + status, "a.example", filter);
    assertThat(response.getStatus()).isEqualTo(status);
    assertThat(response.getContentAsString()).isEqualTo(how.equals("late") ? "a" : "sorry");
    assertThat(InShop.state(client, filter.nameOf("ada", key))).isEqualTo(state);
  }

  @Test
  void theForwardedNameCountsBehindSpringsFilter() throws Exception {
    Filter[] filters = {new ForwardedHeaderFilter(false), filter(client).receipt(false).build()};
    send("/own/409", "a.example", filters);
    assertThat(send("/own/409", "b.example", filters).getStatus()).isEqualTo(422);
    assertThat(send("/own/409", "a.example", filters).getHeader("Idempotent-Replayed"))
        .isEqualTo("true");
  }

  @ParameterizedTest
  @CsvSource({"409, ABANDONED", "201, COMPLETE"})
  void aConflictAfterACaughtInProgressIsNotStored(int status, State state) throws Exception {
    var filter = filter(client).receipt(false).build();
    Name held = Name.of("held", key);
    client.acquire(held);
    filter.doFilter(
        request(key),
        new MockHttpServletResponse(),
        (request, response) -> {
          assertThatThrownBy(() -> client.once(held, lease -> {}))
              .isInstanceOf(InProgressException.class);
          ((HttpServletResponse) response).setStatus(status);
        });
    assertThat(InShop.state(client, filter.nameOf("ada", key))).isEqualTo(state);
  }

  private MockHttpServletRequest to(String host) {
    var request = request(key);
    request.addHeader("Host", host);
    return request;
  }

  @Test
  void aReceiptIsNotReplayedUnderAnotherName() throws Exception {
    InShop.CLUSTER.fault(Fault.answer("storage_full").on(Operation.ACQUIRE));
    var filter = filter(client).fallback(true).build();
    assertThat(send(filter, to("a.example"), lease -> "secret")).isEqualTo("200 secret");
    assertThat(send(filter(client).build(), to("b.example"), null))
        .contains("ran_elsewhere")
        .doesNotContain("secret");
    assertThat(send(filter, to("a.example"), null)).isEqualTo("200 secret");
  }
}
