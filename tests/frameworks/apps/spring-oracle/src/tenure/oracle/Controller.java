package tenure.oracle;

import java.util.List;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;
import tools.jackson.databind.json.JsonMapper;

@RestController
record Controller(Interpreter interpreter, JsonMapper json) {
  record Handler(String trial, List<Step> steps, String ending) {}

  @SuppressWarnings("serial")
  static class HandledException extends RuntimeException {}

  @PostMapping("/play")
  ResponseEntity<Void> play(@RequestHeader("Handler") String header) {
    Handler handler = json.readValue(header, Handler.class);
    interpreter.run(handler.trial(), handler.steps(), false);
    int status =
        switch (handler.ending()) {
          case "throw" -> throw new IllegalStateException("the ending");
          case "handled" -> throw new HandledException();
          case "denied" -> throw new ResponseStatusException(HttpStatus.FORBIDDEN);
          default -> Integer.parseInt(handler.ending());
        };
    return ResponseEntity.status(status).header("Location", "/").build();
  }

  @ExceptionHandler(HandledException.class)
  ResponseEntity<Void> handle() {
    return ResponseEntity.ok().build();
  }
}
