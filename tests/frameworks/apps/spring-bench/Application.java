package tenure.bench;

import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.Id;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;
import tenure.spring.web.IdempotencyFilterCustomizer;

/** The benchmark's Spring application, with JPA. */
@SpringBootApplication(proxyBeanMethods = false)
public class Application {
  public static void main(String[] arguments) {
    SpringApplication.run(Application.class, arguments);
  }

  @Bean
  IdempotencyFilterCustomizer idempotency() {
    return filter -> filter.principal(request -> "ada");
  }

  @Entity(name = "counters")
  static class Counter {
    @Id int id;
    int n;
  }

  record Work(int statements, boolean large) {}

  @RestController
  static class Controller {
    private final byte[] small = Files.readAllBytes(Path.of(System.getenv("BODIES"), "small"));
    private final byte[] large = Files.readAllBytes(Path.of(System.getenv("BODIES"), "large"));
    private final EntityManager entities;
    private final TransactionTemplate transaction;

    Controller(EntityManager entities, TransactionTemplate transaction) throws IOException {
      this.entities = entities;
      this.transaction = transaction;
    }

    @PostMapping(
        path = {"/respond", "/transact"},
        produces = "application/json")
    byte[] respond(@RequestBody Work work) {
      if (work.statements() > 0) {
        transaction.executeWithoutResult(status -> run(work.statements()));
      }
      return work.large() ? large : small;
    }

    /** Each entity takes a SELECT and an UPDATE. */
    private void run(int statements) {
      for (int row = 0; row < statements; row += 2) {
        entities.find(Counter.class, row).n++;
      }
    }
  }
}
