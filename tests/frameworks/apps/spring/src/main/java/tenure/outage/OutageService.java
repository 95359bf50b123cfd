package tenure.outage;

import com.zaxxer.hikari.HikariDataSource;
import java.util.Map;
import java.util.UUID;
import javax.sql.DataSource;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.http.HttpStatus;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.ResponseStatus;
import org.springframework.web.bind.annotation.RestController;
import tenure.Name;
import tenure.Options;
import tenure.Tenure;
import tenure.spring.autoconfigure.TenureCustomizer;
import tenure.spring.web.IdempotencyFilterCustomizer;

/** The service with whole-request receipts that test_outage.py runs with and without a fallback. */
@SpringBootApplication(proxyBeanMethods = false)
public class OutageService {
  private static final String SERVICE = System.getenv("SERVICE");

  public static void start() {
    SpringApplication.run(OutageService.class, "--spring.config.name=outage");
  }

  @Bean
  HikariDataSource database() {
    Map<String, String> env = System.getenv();
    var pool = new HikariDataSource();
    pool.setJdbcUrl(
        "jdbc:postgresql://%s:%s/%s"
            .formatted(env.get("PGHOST"), env.get("PGPORT"), env.get("PGDATABASE")));
    pool.setUsername(env.get("PGUSER"));
    pool.setMaximumPoolSize(12);
    return pool;
  }

  @Bean
  JdbcTransactionManager transactions(DataSource database) {
    return new JdbcTransactionManager(database);
  }

  /** The leader's own address would bypass the relay that causes the outages. */
  @Bean
  TenureCustomizer throughTheRelay() {
    return client -> client.followLeader(false);
  }

  @Bean
  IdempotencyFilterCustomizer idempotency() {
    return filter -> filter.principal(request -> "ada");
  }

  @RestController
  @ResponseStatus(HttpStatus.CREATED)
  record Handlers(DataSource database, Tenure client) {
    @PostMapping("/orders")
    Map<String, String> order(@RequestHeader("Idempotency-Key") String key, @RequestParam long hold)
        throws InterruptedException {
      Map<String, String> created = insert(key);
      Thread.sleep(hold);
      return created;
    }

    @PostMapping("/mail")
    Map<String, String> mail(@RequestHeader("Idempotency-Key") String key, @RequestParam long hold)
        throws InterruptedException {
      Map<String, String> created = insert(key);
      client.once(Name.of(SERVICE + "-mail", key), Options.defaults().join(false), lease -> {});
      Thread.sleep(hold);
      return created;
    }

    private Map<String, String> insert(String key) {
      String value = UUID.randomUUID().toString();
      new JdbcTemplate(database)
          .update("INSERT INTO effects VALUES (?, ?, ?)", SERVICE, key, value);
      return Map.of("value", value);
    }
  }
}
