package queues;

import java.io.IOException;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;

/** Runs the manual's listener or, with {@code TWIN=1}, its twin. */
@SpringBootConfiguration(proxyBeanMethods = false)
@EnableAutoConfiguration
public class Packing {
  public static void main(String[] arguments) throws IOException {
    Class<?> listener =
        "1".equals(System.getenv("TWIN")) ? TwinListener.class : OrderListener.class;
    SpringApplication.run(new Class<?>[] {Packing.class, listener}, arguments);
    Orders.ask("ready", "-");
  }
}
