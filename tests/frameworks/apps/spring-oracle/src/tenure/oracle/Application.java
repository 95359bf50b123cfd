package tenure.oracle;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import tenure.spring.web.IdempotencyFilterCustomizer;

/** The oracle's Spring application, with JDBC or JPA. */
@SpringBootApplication(proxyBeanMethods = false)
public class Application {
  public static void main(String[] arguments) {
    SpringApplication.run(Application.class, arguments);
  }

  @Bean
  IdempotencyFilterCustomizer idempotency() {
    return filter -> filter.principal(request -> "ada");
  }
}
