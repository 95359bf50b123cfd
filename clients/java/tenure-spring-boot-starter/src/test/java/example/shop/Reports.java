package example.shop;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;
import tenure.shedlock.TenureLockProvider;

@Component
public class Reports {
  @Component
  public static class Archive {
    public final List<String> written = new CopyOnWriteArrayList<>();

    void write(String name, long token) {
      written.add(name + " " + token);
    }
  }

  private final TenureLockProvider locks;
  private final Archive archive;

  Reports(TenureLockProvider locks, Archive archive) {
    this.locks = locks;
    this.archive = archive;
  }

  @Scheduled(cron = "0 0 3 * * *")
  @SchedulerLock(name = "report", lockAtMostFor = "1h", lockAtLeastFor = "5m")
  public void report() {
    long token = locks.current("report").token();
    archive.write("report", token);
  }
}
