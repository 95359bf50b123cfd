package tenure.shop;

import java.util.List;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import tenure.outage.OutageService;
import tenure.spring.web.IdempotencyFilterCustomizer;

/** The Spring application. */
@SpringBootApplication(proxyBeanMethods = false)
public class Shop {
  static final String VERSION = System.getenv("VERSION");

  public static void main(String[] arguments) {
    if (List.of(arguments).contains("outage")) {
      OutageService.start();
    } else {
      SpringApplication.run(Shop.class, arguments);
    }
  }

  @Bean
  IdempotencyFilterCustomizer idempotency() {
    return filter -> filter.principal(request -> "ada");
  }
}
