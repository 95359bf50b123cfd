package example.fleet;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.concurrent.CompletableFuture;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.tomcat.autoconfigure.servlet.TomcatServletWebServerAutoConfiguration;
import org.springframework.boot.webmvc.autoconfigure.DispatcherServletAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestAttribute;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RestController;
import tenure.Acquired;
import tenure.Lease;
import tenure.shedlock.TenureLockProvider;
import tenure.spring.CurrentLease;
import tenure.spring.Idempotent;
import tenure.spring.autoconfigure.TenureAutoConfiguration;
import tenure.spring.web.IdempotencyFilter;
import tenure.spring.web.IdempotencyFilterCustomizer;
import tools.jackson.databind.json.JsonMapper;

/**
 * One of several instances. They share a working directory, where each effect is a line of a file.
 */
@SpringBootConfiguration(proxyBeanMethods = false)
// Only what it uses, because three of them start at once.
@ImportAutoConfiguration({
  TomcatServletWebServerAutoConfiguration.class,
  DispatcherServletAutoConfiguration.class,
  TenureAutoConfiguration.class
})
@EnableScheduling
@EnableSchedulerLock(defaultLockAtMostFor = "3s")
public class Worker {
  public static final String EFFECTS = "effects.jsonl";

  /** The job that finds this file takes it, and hangs after its effect. */
  public static final String HANG = "hang";

  public static final long PERIOD_MS = 300;

  /**
   * {@code askedMs} is a time before the lock was asked for, and {@code atMs} one at which it was
   * held.
   */
  public record Effect(
      String key,
      long token,
      boolean mayHaveRun,
      boolean hangs,
      long pid,
      long askedMs,
      long atMs) {}

  public static void main(String[] arguments) throws IOException {
    var application = SpringApplication.run(Worker.class, arguments);
    System.out.println(application.getEnvironment().getProperty("local.server.port"));
    // It ends with the test, however that ends.
    System.in.readAllBytes();
    Runtime.getRuntime().halt(0);
  }

  private static String effect(String key, Acquired grant, boolean hangs, long askedMs)
      throws IOException {
    var effect =
        new Effect(
            key,
            grant.token(),
            grant.mayHaveRun(),
            hangs,
            ProcessHandle.current().pid(),
            askedMs,
            System.currentTimeMillis());
    Files.writeString(
        Path.of(EFFECTS),
        JsonMapper.shared().writeValueAsString(effect) + "\n",
        StandardOpenOption.APPEND);
    if (hangs) {
      new CompletableFuture<>().join();
    }
    return Long.toString(grant.token());
  }

  @Bean
  IdempotencyFilterCustomizer everybody() {
    return filter -> filter.principal(request -> "ada");
  }

  @RestController
  public static class Requests {
    @PostMapping("/filter")
    String byFilter(
        @RequestAttribute(IdempotencyFilter.LEASE) Lease lease,
        @RequestHeader("X-Hang") boolean hangs)
        throws IOException {
      return effect(lease.name().key(), lease.acquired(), hangs, 0);
    }

    @PostMapping("/method")
    @Idempotent(scope = "method", key = "#key", lease = "3s")
    String byMethod(
        @RequestHeader("Idempotency-Key") String key, @RequestHeader("X-Hang") boolean hangs)
        throws IOException {
      return effect(key, CurrentLease.get().acquired(), hangs, 0);
    }
  }

  @Component
  public static class Job {
    private final TenureLockProvider locks;

    Job(TenureLockProvider locks) {
      this.locks = locks;
    }

    @SchedulerLock(name = "job", lockAtLeastFor = PERIOD_MS + "ms")
    public void run(long askedMs) throws IOException {
      effect("job", locks.current("job"), Files.deleteIfExists(Path.of(HANG)), askedMs);
    }
  }

  @Component
  record Schedule(Job job) {
    @Scheduled(fixedDelay = 100)
    void tick() throws IOException {
      job.run(System.currentTimeMillis());
    }
  }
}
