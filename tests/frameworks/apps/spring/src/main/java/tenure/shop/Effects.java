package tenure.shop;

import static java.nio.file.StandardOpenOption.APPEND;
import static java.nio.file.StandardOpenOption.CREATE;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import tenure.Lease;

/** The files through which the suite watches and releases handlers. */
final class Effects {
  private static final Path FOLDER = Path.of(System.getenv("EFFECTS"));
  static final Path FILE = FOLDER.resolve("file.txt");

  private Effects() {}

  static void add(String key, Lease lease) throws IOException {
    // Calling mayHaveRun() would change how the lease ends.
    String line =
        lease != null && lease.toString().contains("mayHaveRun=true") ? "told\n" : "ran\n";
    Files.writeString(FOLDER.resolve(key), line, CREATE, APPEND);
  }

  static void awaitGo(String key) throws InterruptedException {
    while (!Files.exists(FOLDER.resolve(key + ".go"))) {
      Thread.sleep(20);
    }
  }
}
