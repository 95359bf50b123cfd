package queues;

import java.io.IOException;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;

/** Runs the listener that the first argument names. */
@SpringBootConfiguration(proxyBeanMethods = false)
@EnableAutoConfiguration
public class Packing {
  public static void main(String[] arguments) throws IOException, ClassNotFoundException {
    Class<?> listener = Class.forName("queues." + arguments[0]);
    SpringApplication.run(new Class<?>[] {Packing.class, listener}, arguments);
    Orders.ask("ready", "-");
  }
}
