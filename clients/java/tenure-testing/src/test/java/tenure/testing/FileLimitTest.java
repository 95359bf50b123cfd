package tenure.testing;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static org.assertj.core.api.Assertions.assertThat;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledOnOs;
import org.junit.jupiter.api.condition.OS;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import tenure.HeldLock;
import tenure.LockOptions;
import tenure.Name;
import tenure.Tenure;

/** Lock waiters leave file descriptors to their program. */
@EnabledOnOs(OS.LINUX)
@ExtendWith(TenureExtension.class)
class FileLimitTest {
  @Test
  @Timeout(300)
  void moreWaitersThanFileDescriptorsAllSucceed(TestCluster cluster, @TempDir Path folder)
      throws Exception {
    Path log = folder.resolve("log");
    Process program =
        new ProcessBuilder(
                "sh",
                "-c",
                "ulimit -n 256 && exec \"$@\"",
                "sh",
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-XX:TieredStopAtLevel=1",
                "-XX:+UseSerialGC",
                "-cp",
                System.getProperty("java.class.path"),
                Program.class.getName(),
                cluster.endpoints().get(0))
            .redirectError(log.toFile())
            .start();
    try {
      assertThat(program.waitFor()).as("%s", Files.readString(log)).isZero();
    } finally {
      program.destroyForcibly();
    }
  }

  static final class Program {
    public static void main(String[] endpoints) {
      LockOptions ten = LockOptions.defaults().limit(10);
      try (Tenure tenure = Tenure.builder().ignoreEnvironment().endpoints(endpoints).build()) {
        HeldLock.Call<CompletableFuture<String>, Exception> read =
            lock -> completedFuture(Files.readString(Path.of("pom.xml")));
        Stream.generate(() -> tenure.async().lock(Name.of("s", "k"), ten, read))
            .limit(300)
            .toList()
            .forEach(CompletableFuture::join);
      }
    }
  }
}
